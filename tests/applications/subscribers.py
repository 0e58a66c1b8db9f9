"""Python applications that wait for messages, with default settings: Django Channels and client-side caching. See `steps.py`."""

import asyncio
import contextlib
import os
import time
import uuid

import django
import redis
from asgiref.testing import ApplicationCommunicator
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import channel_layers
from django.conf import settings
from redis.cache import CacheConfig
from steps import PATIENCE, run

URL = os.environ["REDIS_URL"]
# How long a step waits for its message before it is retried with a new message, in seconds.
MESSAGE_TIMEOUT = 5


class Chat(AsyncWebsocketConsumer):
    groups = ("chat",)

    async def chat_message(self, event: dict[str, str]) -> None:
        await self.send(event["text"])


class Channels:
    """Django Channels. A step sends to a group and waits until a WebSocket consumer on another layer has the message.

    Channels delivers at most once, and an error of the layer closes the WebSocket. Then the step reconnects, as a browser
    does. Group memberships must survive: each step adds one, and in the end one message must reach all of them.
    """

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.sender, self.receiver = channel_layers["sender"], channel_layers["receiver"]
        self.browser: ApplicationCommunicator | None = None
        self.connections = 0
        self.members: list[str] = []

    async def chat(self) -> None:
        if not self.browser:
            self.browser = ApplicationCommunicator(Chat.as_asgi(), {"type": "websocket"})
            self.connections += 1
            await self.browser.send_input({"type": "websocket.connect"})
            assert (await self.browser.receive_output(MESSAGE_TIMEOUT))["type"] == "websocket.accept"
        text = str(uuid.uuid4())
        await self.sender.group_send("chat", {"type": "chat.message", "text": text})
        # The message of a failed step may arrive first.
        while (await self.browser.receive_output(MESSAGE_TIMEOUT))["text"] != text:
            pass

    async def join(self) -> None:
        member = await self.receiver.new_channel()
        await self.sender.group_add("members", member)
        self.members.append(member)

    def step(self, number: int) -> None:
        self.loop.run_until_complete(self.join())
        try:
            self.loop.run_until_complete(self.chat())
        finally:
            if self.browser and self.browser.future.done():
                self.browser = None

    async def reach_members(self) -> None:
        await self.sender.group_send("members", {"type": "last"})
        for member in self.members:
            try:
                assert await asyncio.wait_for(self.receiver.receive(member), PATIENCE) == {"type": "last"}
            except TimeoutError:
                raise AssertionError(f"no message for {member}") from None

    async def disconnect(self) -> None:
        if self.browser:
            self.browser.future.cancel()
            with contextlib.suppress(asyncio.CancelledError, redis.RedisError):
                await self.browser.future
            self.browser = None

    def check(self, steps: int) -> str:
        self.loop.run_until_complete(self.disconnect())
        self.loop.run_until_complete(self.reach_members())
        return f"no group member lost, {self.connections - 1} WebSocket reconnects"


class ClientSideCache:
    """Client-side caching of redis-py. Three readers cache some keys, and another client overwrites them in turns.

    After an acknowledged write every reader must get the new value: a lost invalidation leaves the old one in its cache.
    """

    KEYS = 4

    def __init__(self) -> None:
        self.writer = redis.from_url(URL)
        self.readers = [redis.from_url(URL, protocol=3, cache_config=CacheConfig()) for _ in range(3)]

    def step(self, number: int) -> None:
        key = f"python:cached{number % self.KEYS}"
        self.writer.set(key, number)
        for reader in self.readers:
            end = time.monotonic() + PATIENCE
            while (value := reader.get(key)) != str(number).encode():
                assert time.monotonic() < end, f"{key} is {value!r} after a write of {number}"
                time.sleep(0.01)

    def check(self, steps: int) -> str:
        self.step(steps)
        assert all(reader.get_cache().size > 0 for reader in self.readers), "a reader caches nothing"
        return "no invalidation lost"


if __name__ == "__main__":
    # Each layer stands for one process of a site.
    layer = {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": [URL]}}
    settings.configure(CHANNEL_LAYERS={"default": layer, "sender": layer, "receiver": layer})
    django.setup()
    run([Channels, ClientSideCache])

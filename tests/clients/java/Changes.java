import java.util.List;
import redis.clients.jedis.RedisClient;

/** CHANGES through the generic call of Jedis: a wait that times out, and a change. */
final class Changes {
    @SuppressWarnings("deprecation")
    private static List<?> changes(RedisClient client, String cursor) {
        return (List<?>) client.sendCommand(() -> "CHANGES".getBytes(), cursor, "BLOCK", "1000");
    }

    private static String text(Object bytes) {
        return new String((byte[]) bytes);
    }

    public static void main(String[] args) {
        try (var client = RedisClient.create("redis://127.0.0.1:21930")) {
            var cursor = text(changes(client, "$").get(0));
            client.set("java", "1");
            var change = (List<?>) ((List<?>) changes(client, cursor).get(1)).get(0);
            System.out.println(text(change.get(2)) + " " + text(change.get(3)));
        }
    }
}

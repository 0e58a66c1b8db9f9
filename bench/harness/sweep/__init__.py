"""The parts of `bench/sweep`. In reading order:

- `rows`, `data`, `scripts`: the table of rows, the commands that make their data, and their Lua scripts.
- `operations`: the notation of a row, and the generator of its requests.
- `sides`: the two servers, their connections and their counters.
- `scenes`: the data and the clients that a row needs, and how its requests are sent.
- `measuring`: the rounds of a row, its ratio and its noise.
- `report`: the table and the summary.
"""

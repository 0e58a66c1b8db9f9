<?php

// phpredis, for one writer. load.py describes the arguments, the input and the output.

function connect(string $mode): Redis|RedisCluster
{
    $addresses = explode(',', getenv(strtoupper($mode)));
    $tls = getenv('TLS_CA') ? ['cafile' => getenv('TLS_CA')] : null;
    if ($mode === 'cluster') {
        return new RedisCluster(null, $addresses, 0, 0, false, null, $tls);
    }
    $scheme = $tls ? 'tls://' : '';
    [$host, $port] = $mode === 'sentinel' ? findMaster($scheme, $addresses) : explode(':', $addresses[0]);
    $client = new Redis();
    $client->connect($scheme . $host, (int) $port);
    return $client;
}

// phpredis leaves it to the application to ask the Sentinels.
function findMaster(string $scheme, array $sentinels): array
{
    foreach ($sentinels as $sentinel) {
        [$host, $port] = explode(':', $sentinel);
        try {
            if ($master = (new RedisSentinel($scheme . $host, (int) $port))->getMasterAddrByName('moon')) {
                return $master;
            }
        } catch (RedisException) {
            continue;
        }
    }
    throw new RedisException('no Sentinel names a master');
}

while ($line = fgets(STDIN)) {
    [$name, $key, $value] = explode(' ', trim($line));
    try {
        $client ??= connect(explode('/', $name)[1]);
        $outcome = $client->rPush($key, $value) ? 'ok' : json_encode($client->getLastError());
    } catch (RedisException | RedisClusterException $error) {
        $outcome = json_encode($error->getMessage());
        // The next request of a PHP application has a new client, too.
        $client = null;
    }
    echo "$value $outcome\n";
}

<?php

// phpredis, for one writer. load.py describes the arguments, the input and the output.

function connect(string $mode, string $variant = ''): Redis|RedisCluster
{
    $login = str_contains($variant, ':') ? array_values(array_filter(explode(':', $variant))) : null;
    $addresses = explode(',', getenv(strtoupper($mode)));
    $tls = getenv('TLS_CA') ? ['cafile' => getenv('TLS_CA')] : null;
    if ($mode === 'cluster') {
        return new RedisCluster(null, $addresses, 0, 0, false, $login, $tls);
    }
    $scheme = $tls ? 'tls://' : '';
    [$host, $port] = $mode === 'sentinel' ? findMaster($scheme, $addresses, $login) : explode(':', $addresses[0]);
    $client = new Redis();
    $client->connect($scheme . $host, (int) $port);
    if ($login && !$client->auth($login)) {
        throw new RedisException("AUTH: {$client->getLastError()}");
    }
    return $client;
}

// phpredis leaves it to the application to ask the Sentinels.
function findMaster(string $scheme, array $sentinels, ?array $login): array
{
    foreach ($sentinels as $sentinel) {
        [$host, $port] = explode(':', $sentinel);
        try {
            // With null as its last argument, the client sends an empty password.
            $client = new RedisSentinel($scheme . $host, (int) $port, ...($login ? [0, null, 0, 0, $login] : []));
            if ($master = $client->getMasterAddrByName('moon')) {
                return $master;
            }
        } catch (RedisException $error) {
            fwrite(STDERR, "$sentinel: {$error->getMessage()}\n");
        }
    }
    throw new RedisException('no Sentinel names a master');
}

while ($line = fgets(STDIN)) {
    [$name, $key, $value] = explode(' ', trim($line));
    try {
        $client ??= connect(...array_slice(explode('/', $name), 1));
        $outcome = $client->rPush($key, $value) ? 'ok' : json_encode($client->getLastError());
        if ($outcome === 'ok' && str_contains($name, '/node')) {
            $client = null;
        }
    } catch (RedisException | RedisClusterException $error) {
        $outcome = json_encode($error->getMessage());
        // The next request of a PHP application has a new client, too.
        $client = null;
    }
    echo "$value $outcome\n";
}

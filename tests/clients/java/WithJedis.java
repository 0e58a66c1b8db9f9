import java.util.LinkedHashSet;
import java.util.function.BiConsumer;
import redis.clients.jedis.ConnectionPoolConfig;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.UnifiedJedis;

/** The pooled clients of Jedis. */
final class WithJedis {
    static BiConsumer<String, String> connect(Target target) {
        var nodes = new LinkedHashSet<>(target.addresses().stream().map(HostAndPort::from).toList());
        var config = DefaultJedisClientConfig.builder().sslOptions(Target.HAS_TLS ? SslOptions.builder().build() : null)
            .user(target.user()).password(target.password()).build();
        UnifiedJedis client = switch (target.mode()) {
            case "sentinel" -> {
                var builder = RedisSentinelClient.builder().masterName(Target.MASTER).sentinels(nodes);
                var needsConfig = Target.HAS_TLS || target.password() != null;
                yield (needsConfig ? builder.sentinelClientConfig(config).clientConfig(config) : builder).build();
            }
            case "cluster" -> RedisClusterClient.builder().nodes(nodes).clientConfig(config).build();
            default -> {
                var pool = new ConnectionPoolConfig();
                pool.setTestOnBorrow(target.isTuned());
                yield RedisClient.builder().hostAndPort(nodes.iterator().next()).clientConfig(config).poolConfig(pool).build();
            }
        };
        target.closers().add(client::close);
        return client::rpush;
    }
}

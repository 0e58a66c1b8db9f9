import io.lettuce.core.ClientOptions.DisconnectedBehavior;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisListCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import java.time.Duration;
import java.util.function.BiConsumer;

/** One connection of Lettuce, which all threads share. */
final class WithLettuce {
    static BiConsumer<String, String> connect(Target target) {
        RedisListCommands<String, String> commands = switch (target.mode()) {
            case "sentinel" -> {
                var url = Target.SCHEME + "-sentinel://" + String.join(",", target.addresses()) + "#" + Target.MASTER;
                yield RedisClient.create(url).connect().sync();
            }
            case "cluster" -> {
                var client = RedisClusterClient.create(target.urls().stream().map(RedisURI::create).toList());
                if (target.isTuned()) {
                    client.setOptions(tunedOptions());
                }
                yield client.connect().sync();
            }
            default -> RedisClient.create(target.urls().get(0)).connect().sync();
        };
        return commands::rpush;
    }

    static ClusterClientOptions tunedOptions() {
        var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(1)).build();
        return ClusterClientOptions.builder().topologyRefreshOptions(refresh)
            .disconnectedBehavior(DisconnectedBehavior.REJECT_COMMANDS).build();
    }
}

import io.lettuce.core.ClientOptions.DisconnectedBehavior;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisListCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import java.time.Duration;
import java.util.function.BiConsumer;
import java.util.stream.Stream;

/** One connection of Lettuce, which all threads share. */
final class WithLettuce {
    static BiConsumer<String, String> connect(Target target) {
        RedisListCommands<String, String> commands = switch (target.mode()) {
            case "sentinel" -> {
                var url = Target.SCHEME + "-sentinel://" + String.join(",", target.addresses()) + "#" + Target.MASTER;
                yield connect(target, url);
            }
            case "cluster" -> {
                var client = RedisClusterClient.create(target.urls().stream().map(url -> withLogin(target, url)).toList());
                if (target.isTuned()) {
                    client.setOptions(tunedOptions());
                }
                yield client.connect().sync();
            }
            default -> connect(target, target.urls().get(0));
        };
        return commands::rpush;
    }

    private static RedisListCommands<String, String> connect(Target target, String url) {
        var client = RedisClient.create(withLogin(target, url));
        target.closers().add(client::shutdown);
        return client.connect().sync();
    }

    private static RedisURI withLogin(Target target, String url) {
        var uri = RedisURI.create(url);
        Stream.concat(Stream.of(uri), uri.getSentinels().stream()).forEach(server -> {
            if (target.user() != null) {
                server.setAuthentication(target.user(), target.password());
            } else if (target.password() != null) {
                server.setAuthentication(target.password());
            }
        });
        return uri;
    }

    static ClusterClientOptions tunedOptions() {
        var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(1)).build();
        return ClusterClientOptions.builder().topologyRefreshOptions(refresh)
            .disconnectedBehavior(DisconnectedBehavior.REJECT_COMMANDS).build();
    }
}

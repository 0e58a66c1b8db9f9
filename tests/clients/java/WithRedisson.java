import java.util.function.BiConsumer;
import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** A list of Redisson. Its codec stores plain text, which the harness can read. */
final class WithRedisson {
    static BiConsumer<String, String> connect(Target target) {
        var config = new Config().setUsername(target.user()).setPassword(target.password());
        var urls = target.urls().toArray(String[]::new);
        switch (target.mode()) {
            case "sentinel" -> config.useSentinelServers().setMasterName(Target.MASTER).addSentinelAddress(urls)
                .setSentinelUsername(target.user()).setSentinelPassword(target.password());
            case "cluster" -> config.useClusterServers().addNodeAddress(urls);
            default -> config.useSingleServer().setAddress(urls[0]);
        }
        if (target.isForOneWrite()) {
            // By default, each client starts 32 threads and 24 connections.
            config.setNettyThreads(1).useSingleServer().setConnectionMinimumIdleSize(1);
        }
        var client = Redisson.create(config);
        target.closers().add(client::shutdown);
        return (key, value) -> client.getList(key, StringCodec.INSTANCE).add(value);
    }
}

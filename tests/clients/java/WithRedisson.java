import java.util.function.BiConsumer;
import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** A list of Redisson. Its codec stores plain text, which the harness can read. */
final class WithRedisson {
    static BiConsumer<String, String> connect(Target target) {
        var config = new Config();
        var urls = target.urls().toArray(String[]::new);
        switch (target.mode()) {
            case "sentinel" -> config.useSentinelServers().setMasterName(Target.MASTER).addSentinelAddress(urls);
            case "cluster" -> config.useClusterServers().addNodeAddress(urls);
            default -> config.useSingleServer().setAddress(urls[0]);
        }
        var client = Redisson.create(config);
        return (key, value) -> client.getList(key, StringCodec.INSTANCE).add(value);
    }
}

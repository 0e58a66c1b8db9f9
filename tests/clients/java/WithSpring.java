import java.util.LinkedHashSet;
import java.util.function.BiConsumer;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;

/** Spring Data Redis on Lettuce. Each write also saves and loads a session of Spring Session. */
final class WithSpring {
    static BiConsumer<String, String> connect(Target target) {
        RedisConfiguration servers = switch (target.mode()) {
            case "sentinel" -> new RedisSentinelConfiguration(Target.MASTER, new LinkedHashSet<>(target.addresses()));
            case "cluster" -> new RedisClusterConfiguration(target.addresses());
            default -> LettuceConnectionFactory.createRedisConfiguration(target.urls().get(0));
        };
        if (target.password() != null && servers instanceof RedisConfiguration.WithAuthentication login) {
            login.setUsername(target.user());
            login.setPassword(target.password());
            if (servers instanceof RedisSentinelConfiguration sentinels) {
                sentinels.setSentinelUsername(target.user());
                sentinels.setSentinelPassword(target.password());
            }
        }
        var options = LettuceClientConfiguration.builder();
        if (Target.HAS_TLS) {
            options.useSsl();
        }
        if (target.isTuned()) {
            options.clientOptions(WithLettuce.tunedOptions());
        }
        var factory = new LettuceConnectionFactory(servers, options.build());
        target.closers().add(factory::destroy);
        factory.start();

        var objects = new RedisTemplate<String, Object>();
        objects.setConnectionFactory(factory);
        objects.setKeySerializer(RedisSerializer.string());
        objects.setHashKeySerializer(RedisSerializer.string());
        objects.afterPropertiesSet();
        var sessions = new RedisSessionRepository(objects);
        var lists = new StringRedisTemplate(factory).opsForList();
        return (key, value) -> {
            lists.rightPush(key, value);
            saveAndLoad(sessions, value);
        };
    }

    private static <S extends Session> void saveAndLoad(SessionRepository<S> sessions, String value) {
        S saved = sessions.createSession();
        saved.setAttribute("value", value);
        sessions.save(saved);
        S loaded = sessions.findById(saved.getId());
        if (loaded == null || !value.equals(loaded.getAttribute("value"))) {
            // An exception would only count as an error, which a crash may cause.
            System.err.println("the session of write " + value + " is lost");
            System.exit(1);
        }
    }
}

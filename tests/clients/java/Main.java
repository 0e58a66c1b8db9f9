import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.concurrent.Executors;
import java.util.function.BiConsumer;

/** The Java libraries. ../load.py describes the arguments, the input and the output. */
final class Main {
    private final String library;
    private final Target target;
    /** Null between a success and the next write, if the client is for one write. */
    private volatile BiConsumer<String, String> client;

    private Main(String[] name) {
        library = name[0];
        target = new Target(name[1], name.length > 2 ? name[2] : "", new ArrayList<>());
        client = connect();
    }

    public static void main(String[] names) {
        // The threads of the libraries would keep the process alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var clients = new HashMap<String, Main>();
        for (var name : names) {
            clients.put(name, new Main(name.split("/")));
        }
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" "))
            .forEach(words -> threads.execute(() -> clients.get(words[0]).write(words[1], words[2])));
        System.exit(0);
    }

    private BiConsumer<String, String> connect() {
        return switch (library) {
            case "Jedis" -> WithJedis.connect(target);
            case "Lettuce" -> WithLettuce.connect(target);
            case "Redisson" -> WithRedisson.connect(target);
            case "Spring" -> WithSpring.connect(target);
            default -> throw new IllegalArgumentException(library);
        };
    }

    private void write(String key, String value) {
        try {
            if (client == null) {
                // An attempt to connect that has failed leaves threads behind.
                target.close();
                client = connect();
            }
            client.accept(key, value);
            if (target.isForOneWrite()) {
                client = null;
                target.close();
            }
            System.out.println(value + " ok");
        } catch (RuntimeException error) {
            var text = new StringBuilder(value + " " + error);
            for (var cause = error.getCause(); cause != null; cause = cause.getCause()) {
                text.append(", cause: ").append(cause);
            }
            System.out.println(text.toString().replace('\n', ' '));
        }
    }
}

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.concurrent.Executors;
import java.util.function.BiConsumer;

/** The Java libraries. ../load.py describes the arguments, the input and the output. */
final class Main {
    public static void main(String[] names) {
        // The threads of the libraries would keep the process alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var clients = new HashMap<String, BiConsumer<String, String>>();
        for (var name : names) {
            clients.put(name, connect(name.split("/")));
        }
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split(" "))
            .forEach(words -> threads.execute(() -> write(clients.get(words[0]), words[1], words[2])));
        System.exit(0);
    }

    private static BiConsumer<String, String> connect(String[] name) {
        var target = new Target(name[1], name.length > 2);
        return switch (name[0]) {
            case "Jedis" -> WithJedis.connect(target);
            case "Lettuce" -> WithLettuce.connect(target);
            case "Redisson" -> WithRedisson.connect(target);
            case "Spring" -> WithSpring.connect(target);
            default -> throw new IllegalArgumentException(name[0]);
        };
    }

    private static void write(BiConsumer<String, String> client, String key, String value) {
        try {
            client.accept(key, value);
            System.out.println(value + " ok");
        } catch (RuntimeException error) {
            System.out.println((value + " " + error + ", cause: " + error.getCause()).replace('\n', ' '));
        }
    }
}

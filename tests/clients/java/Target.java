import java.util.List;
import java.util.Locale;

/** What a library needs to connect. The library adds to {@code closers} what ends its client. */
record Target(String mode, String variant, List<Runnable> closers) {
    static final String MASTER = "moon";
    static final boolean HAS_TLS = System.getenv("TLS_CA") != null;
    static final String SCHEME = HAS_TLS ? "rediss" : "redis";

    boolean isTuned() {
        return variant.equals("tuned");
    }

    boolean isForOneWrite() {
        return mode.startsWith("node");
    }

    /** Returns null for a login with only a password, and without a login. */
    String user() {
        return variant.indexOf(':') > 0 ? variant.split(":")[0] : null;
    }

    /** Returns null without a login. */
    String password() {
        return variant.contains(":") ? variant.split(":")[1] : null;
    }

    void close() {
        closers.forEach(Runnable::run);
        closers.clear();
    }

    List<String> addresses() {
        return List.of(System.getenv(mode.toUpperCase(Locale.ROOT)).split(","));
    }

    List<String> urls() {
        return addresses().stream().map(address -> SCHEME + "://" + address).toList();
    }
}

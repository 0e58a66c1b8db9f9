import java.util.List;
import java.util.Locale;

/** What a library needs to connect. */
record Target(String mode, boolean isTuned) {
    static final String MASTER = "moon";
    static final boolean HAS_TLS = System.getenv("TLS_CA") != null;
    static final String SCHEME = HAS_TLS ? "rediss" : "redis";

    List<String> addresses() {
        return List.of(System.getenv(mode.toUpperCase(Locale.ROOT)).split(","));
    }

    List<String> urls() {
        return addresses().stream().map(address -> SCHEME + "://" + address).toList();
    }
}

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Generates a class for each service of the gRPC API, with a method for each unary RPC, and the error reasons. The
 * build runs {@code java Generate.java PROTOS TARGET}.
 */
public final class Generate {
    /** The services that only the library itself calls. */
    private static final Set<String> INTERNAL = Set.of("ClientService", "PipelineService");

    private static final Pattern SERVICE =
            Pattern.compile("(?ms)^((?:// [^\\n]*\\n)+)service (\\w+) \\{\\n(.*?)^\\}");
    private static final Pattern CALL =
            Pattern.compile("(?m)^((?:  // .*\\n)+)  rpc (\\w+)\\((\\w+)\\) returns \\((\\w+)\\)");
    private static final Pattern REASON =
            Pattern.compile("\"(\\w+)\": \\{.*\"action\": \"(.*?)\".*\"what\": \"(.*?)\", \"advice\"");

    public static void main(String[] arguments) throws IOException {
        Path protos = Path.of(arguments[0]);
        Path target = Files.createDirectories(Path.of(arguments[1], "dev", "kvraft"));
        try (var files = Files.list(protos.resolve("kvraft/v1"))) {
            for (Path file : files.sorted().toList()) {
                Matcher service = SERVICE.matcher(Files.readString(file));
                while (service.find() && !INTERNAL.contains(service.group(2))) {
                    write(target.resolve(service.group(2) + ".java"), service(service));
                }
            }
        }
        write(target.resolve("Reason.java"), reasons(Files.readString(protos.resolve("errors.json"))));
    }

    /** Skips a file whose content is unchanged, to avoid recompilation. */
    private static void write(Path file, String text) throws IOException {
        if (!Files.exists(file) || !Files.readString(file).equals(text)) {
            Files.writeString(file, text);
        }
    }

    private static String service(Matcher service) {
        String name = service.group(2);
        StringBuilder methods = new StringBuilder();
        Matcher call = CALL.matcher(service.group(3));
        while (call.find()) {
            String method = call.group(2);
            methods.append("""

                        %s
                        public CompletableFuture<%s> %s(%s request) {
                            return client.call(%sGrpc.get%sMethod(), request);
                        }

                        /** {@link #%3$s(%4$s)}, with a request built by the callback. */
                        public CompletableFuture<%2$s> %3$s(Consumer<%4$s.Builder> request) {
                            %4$s.Builder builder = %4$s.newBuilder();
                            request.accept(builder);
                            return %3$s(builder.build());
                        }
                    """.formatted(comment(call.group(1), "    "), call.group(4),
                            Character.toLowerCase(method.charAt(0)) + method.substring(1), call.group(3), name, method));
        }
        return """
                package dev.kvraft;

                import dev.kvraft.v1.*;
                import java.util.concurrent.CompletableFuture;
                import java.util.function.Consumer;

                %s
                public final class %s {
                    private final Client client;

                    %2$s(Client client) {
                        this.client = client;
                    }
                %s}
                """.formatted(comment(service.group(1), ""), name, methods);
    }

    private static String reasons(String table) {
        StringBuilder constants = new StringBuilder();
        List<String> retryable = new ArrayList<>();
        Matcher reason = REASON.matcher(table);
        while (reason.find()) {
            String name = reason.group(1);
            constants.append("\n    %s\n    public static final String %s = \"%2$s\";\n"
                    .formatted(comment(sentence(reason.group(3)), "    "), name));
            if (reason.group(2).startsWith("repeat")) {
                retryable.add(name);
            }
        }
        return """
                package dev.kvraft;

                import java.util.Set;

                /** The values of {@link KvraftException#reason()}. A newer server may return others. */
                public final class Reason {
                    static final Set<String> RETRYABLE = Set.of(%s);
                %s
                    /** A required lease has or may have expired. */
                    public static final String LEASE_LOST = "LEASE_LOST";

                    /** The client was closed. */
                    public static final String CLOSED = "CLOSED";

                    private Reason() {}
                }
                """.formatted("\"" + String.join("\", \"", retryable) + "\"", constants);
    }

    private static String sentence(String text) {
        return Character.toUpperCase(text.charAt(0)) + text.substring(1) + ".";
    }

    /** Converts a protobuf comment to Javadoc. The first line is not indented. */
    private static String comment(String text, String indent) {
        String escaped = text.replaceAll("(?m)^ *// ", "").strip()
                .replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;").replaceAll("`([^`]*)`", "{@code $1}");
        return "/**\n" + escaped.replaceAll("(?m)^", indent + " * ") + "\n" + indent + " */";
    }
}

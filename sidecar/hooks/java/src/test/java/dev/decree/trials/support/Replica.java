package dev.decree.trials.support;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.jar.Manifest;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A JVM with the hook, and the sidecar's side of the contract with it. */
public final class Replica implements AutoCloseable {
    public static final String TOKEN = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
    /** The log time of every command, unless a test gives another. It is long past, as in a replay. */
    public static final long LOG_TIME = 1_000_000_000_000L;

    static final String PORT_PREFIX = "listening on ";

    private static final int NEWEST_GENERATOR = 8;

    private final HttpClient client =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final Path directory;
    private final Process process;
    private final int port;

    /** Starts {@code java} with these arguments. The program must call {@link Programs#serve}. */
    public Replica(String... arguments) throws Exception {
        this(Map.of(), arguments);
    }

    /** Does the same with further environment variables. */
    public Replica(Map<String, String> environment, String... arguments) throws Exception {
        this(null, environment, arguments);
    }

    /** A {@code seed} is written only once the hook has loaded. */
    private Replica(String seed, Map<String, String> environment, String... arguments) throws Exception {
        directory = Jvm.newDirectory();
        if (seed != null) {
            Files.writeString(directory.resolve("seed"), "?");
        }
        ProcessBuilder java = Jvm.java(List.of(arguments));
        java.environment().put("JAVA_TOOL_OPTIONS", "\"-javaagent:" + installHook() + "\"");
        java.environment().put("DECREE_CLASS_ADDRESSES", Upstream.address());
        java.environment().putAll(environment);
        process = java.redirectErrorStream(true)
                .redirectOutput(directory.resolve("output").toFile())
                .start();
        if (seed != null) {
            while (!Files.exists(statusFile("loaded")) && process.isAlive()) {
                Thread.sleep(10);
            }
            Path written = Files.writeString(directory.resolve("seed.new"), seed);
            Files.move(written, directory.resolve("seed"), StandardCopyOption.ATOMIC_MOVE);
        }
        port = awaitPort();
    }

    /** Starts a {@link ScenarioServer} whose log has this start-up seed. */
    public static Replica withSeed(String seed) throws Exception {
        return new Replica(seed, Map.of(), "-cp", Jvm.CLASS_PATH, ScenarioServer.class.getName());
    }

    /** Starts a program on the tests' class path. */
    public static Replica of(Class<?> program, String... options) throws Exception {
        List<String> arguments = new ArrayList<>(List.of(options));
        arguments.addAll(List.of("-cp", Jvm.CLASS_PATH, program.getName()));
        return new Replica(arguments.toArray(String[]::new));
    }

    /** Returns the hook's header for a command. Its entropy is its position as a 256-bit number. */
    public static String header(long position, long logTime) {
        return header(NEWEST_GENERATOR, position, logTime);
    }

    /** Does the same for a log with this generator. */
    public static String header(int generator, long position, long logTime) {
        return "%s %d %d %d %064x".formatted(TOKEN, generator, position, logTime, position);
    }

    /** Returns the header of the sidecar's own read during a replay. */
    public static String readHeader(long logTime) {
        return "%s %d read %d %s".formatted(TOKEN, NEWEST_GENERATOR, logTime, TOKEN);
    }

    /** Runs a scenario as such a read. */
    public String readInReplay(long logTime, Scenario scenario) throws Exception {
        return body(send(scenario.path(), readHeader(logTime)));
    }

    /** Runs a scenario as the command at position 1 of a log with this generator. */
    public String commandOfGenerator(int generator, Scenario scenario) throws Exception {
        return body(send(scenario.path(), header(generator, 1, LOG_TIME)));
    }

    /** Runs a scenario as the command at position 1. */
    public String command(Scenario scenario) throws Exception {
        return command(1, scenario);
    }

    public String command(long position, Scenario scenario) throws Exception {
        return command(position, LOG_TIME, scenario);
    }

    public String command(long position, long logTime, Scenario scenario) throws Exception {
        return body(send(scenario.path(), header(position, logTime)));
    }

    /** Runs two commands on one connection, as the sidecar does, and returns the result of the later one. */
    public String commandsAMinuteApart(int generator, Scenario earlier, Scenario later) throws Exception {
        HttpClient connection =
                HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        HttpRequest first =
                request(earlier.path(), header(generator, 1, LOG_TIME)).build();
        HttpRequest second =
                request(later.path(), header(generator, 2, LOG_TIME + 60_000)).build();
        body(connection.sendAsync(first, HttpResponse.BodyHandlers.ofString()));
        return body(connection.sendAsync(second, HttpResponse.BodyHandlers.ofString()));
    }

    /** Runs a scenario in a request without the hook's header. */
    public String read(Scenario scenario) throws Exception {
        return body(send(scenario.path(), null));
    }

    public HttpResponse<String> probe() throws Exception {
        return Programs.await(send(request("/.decree/hook", TOKEN + " probe").GET()));
    }

    /** Begins a POST with this value of the hook's header, which may be null. */
    public CompletableFuture<HttpResponse<String>> send(String path, String header) {
        return send(request(path, header).POST(HttpRequest.BodyPublishers.noBody()));
    }

    public CompletableFuture<HttpResponse<String>> send(HttpRequest.Builder request) {
        return client.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString());
    }

    public HttpRequest.Builder request(String path, String header) {
        HttpRequest.Builder request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path));
        return header == null ? request : request.header("decree-hook", header);
    }

    /** Waits for a response, which must have the status 200. */
    public String body(Future<HttpResponse<String>> pending) throws Exception {
        HttpResponse<String> response = Programs.await(pending);
        assertEquals(200, response.statusCode(), response.body() + output());
        return response.body();
    }

    public int port() {
        return port;
    }

    public long pid() {
        return process.pid();
    }

    /** Returns what the hook has reported for the sidecar. */
    public String status() throws IOException {
        return Files.readString(directory.resolve("status/loaded"));
    }

    /** Returns the path of one of the hook's reports. */
    public Path statusFile(String name) {
        return directory.resolve("status").resolve(name);
    }

    /** Returns the report of a direct call to this address, or null. */
    public String directCall(String host, int port) throws IOException {
        Path file = statusFile("direct-" + host + "_" + port);
        return Files.exists(file) ? Files.readString(file) : null;
    }

    int directCallCount() {
        return directory.resolve("status").toFile().list((parent, name) -> name.startsWith("direct-")).length;
    }

    /** Returns the records of handlers that the hook has written for the sidecar. */
    public String handlerTable() throws IOException {
        return Files.readString(directory.resolve("handlers"));
    }

    /** Returns whether the hook has recorded that it refused the command at this position. */
    public boolean isBlocked(long position) throws IOException {
        return Files.readString(directory.resolve("blocked"))
                .startsWith(position + "\n", (int) (24 * (position % 4096)));
    }

    /** Returns the standard output and standard error so far. */
    public String output() throws IOException {
        return Files.readString(directory.resolve("output"));
    }

    @Override
    public void close() {
        process.destroyForcibly();
    }

    private Path installHook() throws IOException {
        Files.writeString(directory.resolve("token"), TOKEN);
        Files.writeString(directory.resolve("handlers"), "");
        Files.writeString(directory.resolve("blocked"), "");
        Files.createDirectory(directory.resolve("status"));
        Path jar = Files.createDirectory(directory.resolve("java")).resolve("decree-hook.jar");
        try (InputStream manifest = Files.newInputStream(Jvm.HOOK_CLASSES.resolve("META-INF/MANIFEST.MF"))) {
            Jvm.writeJar(jar, new Manifest(manifest), Jvm.HOOK_CLASSES);
        }
        return jar;
    }

    private int awaitPort() throws IOException, InterruptedException {
        long start = System.nanoTime();
        while (System.nanoTime() - start < Jvm.PATIENCE.toNanos() && !process.waitFor(20, TimeUnit.MILLISECONDS)) {
            Matcher announcement = Pattern.compile(PORT_PREFIX + "(\\d+)\n").matcher(output());
            if (announcement.find()) {
                return Integer.parseInt(announcement.group(1));
            }
        }
        close();
        throw new AssertionError("the program did not start: " + output());
    }
}

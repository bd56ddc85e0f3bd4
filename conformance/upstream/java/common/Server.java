package upstream;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.server.quorum.QuorumPeerConfig;

/** One server process, started from a zoo.cfg with the test's system properties as its flags. */
public final class Server {
    static final List<Server> STARTED = new CopyOnWriteArrayList<>();
    private static final Map<String, Integer> NATIVE_PORTS = new HashMap<>();
    private static final String FLAGS =
            "(zookeeper|znode|jute)\\..*|readonlymode.enabled|java.security.auth.login.config";

    public final Process process;
    private final File log;

    /** Writes a zoo.cfg beside the data directory. */
    public static Path write(Map<?, ?> given) throws IOException {
        Map<Object, Object> settings = new TreeMap<>(given);
        settings.putIfAbsent("admin.enableServer", System.getProperty("zookeeper.admin.enableServer", "false"));
        if (QuorumPeerConfig.isReconfigEnabled()) {
            settings.put("reconfigEnabled", true);
        }
        List<String> lines = new ArrayList<>();
        settings.forEach((key, value) -> lines.add(key + "=" + value));
        return Files.write(Path.of(settings.get("dataDir") + ".cfg"), lines);
    }

    /** Servers that give the same name for their ensemble share a range of native ports. */
    public Server(Path config, String ensemble) throws IOException {
        if (!Files.readString(config).contains("zabkeeper.requestPort")) {
            String line = "\nzabkeeper.requestPort=" + nativePort(ensemble) + "\n";
            Files.writeString(config, line, StandardOpenOption.APPEND);
        }
        List<String> flags = new ArrayList<>();
        for (String name : new TreeSet<>(System.getProperties().stringPropertyNames())) {
            if (name.matches(FLAGS) && !name.contains("zabkeeper")) {
                flags.add("-D" + name + "=" + System.getProperty(name).replace(" ", ""));
            }
        }
        log = File.createTempFile("server-", ".log", new File(System.getenv("UPSTREAM_LOGS")));
        Files.writeString(log.toPath(), Launcher.current + "\n" + flags + "\n" + Files.readString(config));
        String script = System.getenv("UPSTREAM_SERVER");
        ProcessBuilder builder = new ProcessBuilder("sh", "-fc", script, "sh", config.toString());
        builder.environment().put("SERVER_JVMFLAGS", String.join(" ", flags));
        process = builder.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log)).start();
        STARTED.add(this);
    }

    private static synchronized int nativePort(String ensemble) {
        NATIVE_PORTS.putIfAbsent(ensemble, 3003 + NATIVE_PORTS.size() % 50 * 100);
        return NATIVE_PORTS.get(ensemble);
    }

    /** The answer to srvr, or null while nothing listens. */
    public static String status(int port) {
        try (Socket socket = new Socket()) {
            socket.connect(new InetSocketAddress("127.0.0.1", port), 1000);
            try {
                socket.setSoTimeout(1000);
                socket.getOutputStream().write("srvr".getBytes());
                return new String(socket.getInputStream().readAllBytes());
            } catch (IOException silent) {
                return "";
            }
        } catch (IOException closed) {
            return null;
        }
    }

    /** Waits until the port is open, and with `serving` until the server takes sessions. */
    public void await(int port, boolean serving) throws IOException, InterruptedException {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(40);
        while (System.nanoTime() < end && process.isAlive()) {
            String status = status(port);
            if (status != null && (!serving || status.contains("Mode:"))) {
                return;
            }
            Thread.sleep(40);
        }
        throw new IOException("the server did not start: " + lastLogLine());
    }

    String lastLogLine() {
        try {
            List<String> lines = Files.readAllLines(log.toPath());
            return lines.get(lines.size() - 1);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    public void stop() {
        process.destroy();
        process.onExit().completeOnTimeout(process, 15, TimeUnit.SECONDS).join();
        kill();
    }

    public void kill() {
        process.destroyForcibly().onExit().join();
    }
}

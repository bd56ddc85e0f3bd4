import java.io.*;
import java.util.*;
import java.util.concurrent.*;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryForever;

/**
 * Holds leader latches at each SERVER, with an idle client, one that reads, and one that writes. It answers each line of
 * its input with one line. Its waits have no limit, because the caller has one.
 */
public class StalledLatches {
    // An idle client is sure to outlast a third of its timeout. The short timeout is below syncLimit.
    static final int LONG_SESSION_MILLIS = 40_000, SHORT_SESSION_MILLIS = 9_000;
    static final Map<LeaderLatch, CuratorFramework> CLIENTS = new LinkedHashMap<>();
    static final Queue<String> DISTURBANCES = new ConcurrentLinkedQueue<>();

    static CuratorFramework connect(String server, int sessionMillis) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder().connectString(server).ensembleTracker(false)
            .retryPolicy(new RetryForever(100)).sessionTimeoutMs(sessionMillis).connectionTimeoutMs(sessionMillis).build();
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static CuratorFramework lead(String server, String kind) throws Exception {
        CuratorFramework client = connect(server, LONG_SESSION_MILLIS);
        LeaderLatch latch = new LeaderLatch(client, "/" + server + "-" + kind, server + " " + kind);
        latch.start();
        latch.await();
        client.getConnectionStateListenable().addListener((it, state) -> {
            if (!state.isConnected()) DISTURBANCES.add(latch.getId() + " " + state);
        });
        CLIENTS.put(latch, client);
        return client;
    }

    static void repeat(Callable<?> request) {
        Thread thread = new Thread(() -> {
            try {
                while (true) {
                    request.call();
                    Thread.sleep(50);
                }
            } catch (Exception error) {
                DISTURBANCES.add(error.toString());
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    /** Waits until each client has written, and returns what has happened to them since the last call. */
    static String disturbances() throws Exception {
        for (var entry : CLIENTS.entrySet()) {
            entry.getValue().setData().forPath("/");
            if (!entry.getKey().hasLeadership()) DISTURBANCES.add(entry.getKey().getId() + " has resigned");
        }
        List<String> found = new ArrayList<>();
        while (!DISTURBANCES.isEmpty()) found.add(DISTURBANCES.remove());
        return found.toString();
    }

    /** The caller cuts the first server off once the contender at the second one waits. */
    static String succession(String first, String second) throws Exception {
        LeaderLatch holder = new LeaderLatch(connect(first, SHORT_SESSION_MILLIS), "/succession");
        holder.start();
        holder.await();
        LeaderLatch contender = new LeaderLatch(connect(second, LONG_SESSION_MILLIS), "/succession");
        contender.start();
        System.out.println("waiting");
        contender.await();
        return holder.hasLeadership() ? "two leaders" : "one leader";
    }

    public static void main(String[] servers) throws Exception {
        for (String server : servers) {
            lead(server, "idle");
            CuratorFramework reader = lead(server, "reader"), writer = lead(server, "writer");
            repeat(() -> reader.checkExists().forPath("/"));
            // A second write waits at the node while the first one is being stored.
            for (int thread = 0; thread < 2; thread++) repeat(() -> writer.setData().forPath("/"));
            repeat(() -> writer.sync().forPath("/"));
        }
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            System.out.println(words[0].equals("succession") ? succession(words[1], words[2]) : disturbances());
        }
        System.exit(0);
    }
}

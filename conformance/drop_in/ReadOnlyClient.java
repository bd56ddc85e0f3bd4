import java.io.*;
import org.apache.zookeeper.*;

/**
 * A client of one SERVER that accepts read-only mode. It answers each line of its input with one line. Like any
 * application, it replaces its handle only after the session has expired.
 */
public class ReadOnlyClient {
    static ZooKeeper connect(String server) throws IOException {
        return new ZooKeeper(server, 30_000, event -> {}, true);
    }

    static String execute(ZooKeeper client, String command, String path) throws InterruptedException {
        try {
            return switch (command) {
                case "state" -> client.getState().toString();
                case "get" -> new String(client.getData(path, false, null));
                case "create" -> client.create(path, null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
                default -> throw new IllegalArgumentException(command);
            };
        } catch (KeeperException error) {
            return error.code().toString();
        }
    }

    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = connect(arguments[0]);
        int handleCount = 1;
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            if (!client.getState().isAlive()) {
                client = connect(arguments[0]);
                handleCount++;
            }
            String[] words = line.split(" ");
            System.out.println(line.equals("handles") ? handleCount : execute(client, words[0], words[words.length - 1]));
        }
        System.exit(0);
    }
}

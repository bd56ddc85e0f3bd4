import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.AppConfigurationEntry.LoginModuleControlFlag;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.StaticHostProvider;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.ClientInfo;
import org.apache.zookeeper.data.Id;

/**
 * Runs ZooKeeper clients for java_library.py. Commands and replies are lines of fields with tabs between them. A reply
 * begins with an error code or 0. All commands but connect take the client's number first.
 */
public class ClientDriver {
    private static final String LOGIN_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule";
    private static final List<ZooKeeper> clients = new ArrayList<>();
    private static final Map<String, AppConfigurationEntry[]> jaasSections = new ConcurrentHashMap<>();

    public static void main(String[] arguments) {
        Configuration.setConfiguration(new Configuration() {
            @Override
            public AppConfigurationEntry[] getAppConfigurationEntry(String section) {
                return jaasSections.get(section);
            }
        });
        var output = new PrintStream(System.out, true, UTF_8);
        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                output.println(reply(List.of(line.split("\t", -1))));
            }
        } catch (Exception error) {
            error.printStackTrace();
        }
        System.exit(0);
    }

    private static String reply(List<String> fields) throws Exception {
        var reply = new ArrayList<>(List.of("0"));
        try {
            if (fields.get(0).equals("connect")) {
                reply.add(connect(fields.subList(1, fields.size())));
            } else {
                ZooKeeper client = clients.get(Integer.parseInt(fields.get(1)));
                reply.addAll(execute(client, fields.get(0), fields.subList(2, fields.size())));
            }
        } catch (KeeperException error) {
            return String.valueOf(error.code().intValue());
        }
        return String.join("\t", reply);
    }

    /** The arguments are endpoint, timeout, session id and password, SASL user and password, and properties. */
    private static String connect(List<String> arguments) throws Exception {
        String number = String.valueOf(clients.size());
        var config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, String.valueOf(!arguments.get(4).isEmpty()));
        config.setProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY, number);
        var login = Map.of("username", arguments.get(4), "password", arguments.get(5));
        var entry = new AppConfigurationEntry(LOGIN_MODULE, LoginModuleControlFlag.REQUIRED, login);
        jaasSections.put(number, new AppConfigurationEntry[] {entry});
        for (String property : arguments.subList(6, arguments.size())) {
            String[] parts = property.split("=", 2);
            config.setProperty(parts[0], parts[1]);
        }
        String endpoint = arguments.get(0);
        int timeoutMillis = Integer.parseInt(arguments.get(1));
        long sessionId = Long.parseLong(arguments.get(2));
        byte[] password = HexFormat.of().parseHex(arguments.get(3));
        var hosts = new StaticHostProvider(new ConnectStringParser(endpoint).getServerAddresses());
        var client = new ZooKeeper(endpoint, timeoutMillis, event -> {}, sessionId, password, false, hosts, config);
        clients.add(client);
        try {
            client.exists("/", false);
        } catch (KeeperException.NoAuthException error) {
            // The client is connected, but its role does not cover the root.
        } catch (KeeperException error) {
            closeInBackground(client);
            throw error;
        }
        return number;
    }

    private static List<String> execute(ZooKeeper client, String command, List<String> arguments) throws Exception {
        var results = new ArrayList<String>();
        switch (command) {
            case "whoAmI" -> {
                List<ClientInfo> ids = client.whoAmI();
                // The client ignores the error code of this request.
                if (ids == null) {
                    throw KeeperException.create(Code.CONNECTIONLOSS);
                }
                ids.forEach(id -> results.add(id.getAuthScheme() + ":" + id.getUser()));
            }
            case "create" -> {
                var acl = new ArrayList<ACL>();
                for (String entry : arguments.subList(2, arguments.size())) {
                    String[] parts = entry.split(":", 3);
                    acl.add(new ACL(Integer.parseInt(parts[0]), new Id(parts[1], parts[2])));
                }
                String path = arguments.get(0);
                client.create(path, path.getBytes(UTF_8), acl, CreateMode.valueOf(arguments.get(1)));
            }
            case "get" -> {
                sync(client, arguments.get(0));
                results.add(new String(client.getData(arguments.get(0), false, null), UTF_8));
            }
            case "getAcl" -> {
                for (ACL entry : client.getACL(arguments.get(0), null)) {
                    results.add(entry.getPerms() + ":" + entry.getId().getScheme() + ":" + entry.getId().getId());
                }
            }
            case "addDigest" -> client.addAuthInfo("digest", arguments.get(0).getBytes(UTF_8));
            case "session" -> {
                results.add(String.valueOf(client.getSessionId()));
                results.add(HexFormat.of().formatHex(client.getSessionPasswd()));
            }
            case "close" -> closeInBackground(client);
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
        return results;
    }

    private static void sync(ZooKeeper client, String path) throws KeeperException {
        var result = new CompletableFuture<Code>();
        client.sync(path, (code, syncedPath, context) -> result.complete(Code.get(code)), null);
        if (result.join() != Code.OK) {
            throw KeeperException.create(result.join());
        }
    }

    /** Closing takes 100 ms, and up to 2 s without a connection. */
    private static void closeInBackground(ZooKeeper client) {
        new Thread(() -> {
            try {
                client.close();
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
            }
        }).start();
    }
}

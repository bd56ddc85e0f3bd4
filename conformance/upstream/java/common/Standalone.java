package upstream;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.HashMap;
import java.util.Map;
import org.apache.zookeeper.server.ServerCnxn;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/** Takes the place of ZooKeeper's listener, which ClientBase and many tests use to start a single server. */
public final class Standalone extends ServerCnxnFactory {
    private InetSocketAddress address;
    private int perHost;
    private Server server;

    @Override
    public void configure(InetSocketAddress address, int perHost, int backlog, boolean secure) {
        this.address = address;
        this.perHost = perHost;
        this.secure = secure;
    }

    @Override
    public void startup(ZooKeeperServer model, boolean unused) throws IOException, InterruptedException {
        String directory = model.getTxnLogFactory().getSnapDir().getParent();
        Map<String, Object> settings = new HashMap<>();
        settings.put("dataDir", directory);
        settings.put(secure ? "secureClientPort" : "clientPort", address.getPort());
        settings.put("tickTime", model.getTickTime());
        settings.put("minSessionTimeout", model.getMinSessionTimeout());
        settings.put("maxSessionTimeout", model.getMaxSessionTimeout());
        settings.put("maxClientCnxns", Math.max(perHost, 0));
        server = new Server(Server.write(settings), directory);
        server.await(address.getPort(), !secure);
    }

    @Override
    public void shutdown() {
        if (server != null) {
            server.stop();
        }
    }

    @Override
    public int getLocalPort() {
        return address.getPort();
    }

    @Override
    public InetSocketAddress getLocalAddress() {
        return address;
    }

    @Override
    public int getMaxClientCnxnsPerHost() {
        return perHost;
    }

    @Override
    public void setMaxClientCnxnsPerHost(int limit) {
        perHost = limit;
    }

    @Override
    public int getSocketListenBacklog() {
        return -1;
    }

    @Override
    public void join() {}

    @Override
    public void start() {
        throw internal();
    }

    @Override
    public void reconfigure(InetSocketAddress address) {
        throw internal();
    }

    @Override
    public void closeAll(ServerCnxn.DisconnectReason reason) {
        throw internal();
    }

    @Override
    public void resetAllConnectionStats() {
        throw internal();
    }

    @Override
    public Iterable<ServerCnxn> getConnections() {
        throw internal();
    }

    @Override
    public Iterable<Map<String, Object>> getAllConnectionInfo(boolean brief) {
        throw internal();
    }

    private static RuntimeException internal() {
        return new UnsupportedOperationException("needs a server in the test's JVM");
    }
}

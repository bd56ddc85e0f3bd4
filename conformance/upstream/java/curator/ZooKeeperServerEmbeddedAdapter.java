package org.apache.curator.test;

import java.util.Properties;
import upstream.Server;

/** Puts a process behind TestingServer, and behind each member of a TestingCluster. */
public class ZooKeeperServerEmbeddedAdapter implements ZooKeeperMainFace {
    private Server server;
    private int port;

    @Override
    public void start(QuorumPeerConfigBuilder builder) {
        try {
            Properties settings = builder.buildProperties();
            port = Integer.parseInt(settings.getProperty("clientPort"));
            if (port == 0) {
                port = InstanceSpec.getRandomPort();
                settings.put("clientPort", String.valueOf(port));
            }
            settings.put("4lw.commands.whitelist", "*");
            var first = settings.stringPropertyNames().stream()
                    .filter(key -> key.startsWith("server.")).sorted().findFirst();
            server = new Server(Server.write(settings), settings.getProperty(first.orElse("dataDir")));
            server.await(port, first.isEmpty());
        } catch (Exception error) {
            throw new FailedServerStartException(error);
        }
    }

    @Override
    public int getClientPort() {
        return port;
    }

    @Override
    public void kill() {
        if (server != null) {
            server.kill();
        }
    }

    @Override
    public void close() {
        if (server != null) {
            server.stop();
        }
    }
}

package org.apache.zookeeper;

import org.apache.zookeeper.proto.CheckWatchesRequest;
import org.apache.zookeeper.proto.RequestHeader;

/** RemoveWatchesTest looks for a watch in the server's memory. This asks for it with checkWatches instead. */
final class ServerWatches {
    static boolean has(ZooKeeper client, String path, Watcher.WatcherType type) {
        RequestHeader header = new RequestHeader(0, ZooDefs.OpCode.checkWatches);
        CheckWatchesRequest request = new CheckWatchesRequest(path, type.getIntValue());
        try {
            return client.cnxn.submitRequest(header, request, null, null).getErr() == 0;
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}

// Tests Apache's multi-threaded C client: c_client ENDPOINTS. Needs SERVER_CTL.

#include <arpa/inet.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

enum {
    SESSION_TIMEOUT_MILLIS = 20000,
    WAIT_TIMEOUT_MILLIS = 60000,
    PIPELINE_LENGTH = 500,
    LARGE_VALUE_BYTES = 1000000,
};

static const char *endpoints;
static int check_count, failure_count;

static void check(bool passed, const char *condition, int line) {
    check_count++;
    if (!passed) {
        failure_count++;
        printf("FAIL line %d: %s\n", line, condition);
    }
}

#define CHECK(condition) check(condition, #condition, __LINE__)
#define EVENTUALLY(condition)                                                        \
    do {                                                                             \
        for (int millis = 0; millis < WAIT_TIMEOUT_MILLIS && !(condition); millis++) \
            usleep(1000);                                                            \
        CHECK(condition);                                                            \
    } while (0)

static zhandle_t *open_session(const clientid_t *id) {
    zhandle_t *zk = zookeeper_init(endpoints, NULL, SESSION_TIMEOUT_MILLIS, id, NULL, 0);
    if (!zk) {
        perror("zookeeper_init");
        exit(2);
    }
    EVENTUALLY(zoo_state(zk) == ZOO_CONNECTED_STATE || zoo_state(zk) == ZOO_EXPIRED_SESSION_STATE);
    return zk;
}

static int create(zhandle_t *zk, const char *path, const char *value, int mode) {
    return zoo_create(zk, path, value, value ? (int)strlen(value) : -1, &ZOO_OPEN_ACL_UNSAFE, mode, NULL, 0);
}

static bool has_value(zhandle_t *zk, const char *path, const char *expected) {
    char value[64] = {0};
    int length = sizeof value - 1;
    return zoo_get(zk, path, 0, value, &length, NULL) == ZOK && strcmp(value, expected) == 0;
}

// A watcher that stores the type of its event in an atomic_int.
static void record_event(zhandle_t *zk, int type, int state, const char *path, void *context) {
    if (type != ZOO_SESSION_EVENT) *(atomic_int *)context = type;
}

static void test_nodes(zhandle_t *zk) {
    struct Stat stat = {0};
    char path[64] = {0};
    CHECK(zoo_recv_timeout(zk) == SESSION_TIMEOUT_MILLIS);
    CHECK(zoo_create2(zk, "/c", "top", 3, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT, path, sizeof path, &stat) == ZOK);
    CHECK(strcmp(path, "/c") == 0 && stat.dataLength == 3 && stat.czxid == stat.mzxid);
    CHECK(create(zk, "/c", "", ZOO_PERSISTENT) == ZNODEEXISTS);
    CHECK(create(zk, "/c/x/y", "", ZOO_PERSISTENT) == ZNONODE);
    CHECK(zoo_set2(zk, "/c", "new", 3, 0, &stat) == ZOK && stat.version == 1 && stat.mzxid > stat.czxid);
    CHECK(zoo_set(zk, "/c", "old", 3, 0) == ZBADVERSION);
    CHECK(has_value(zk, "/c", "new"));

    int length = sizeof path;
    CHECK(create(zk, "/c/null", NULL, ZOO_PERSISTENT) == ZOK);
    CHECK(zoo_get(zk, "/c/null", 0, path, &length, NULL) == ZOK && length == -1);
    CHECK(zoo_create(zk, "/c/s-", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT_SEQUENTIAL, path, sizeof path) == ZOK);
    CHECK(strcmp(path, "/c/s-0000000001") == 0);
    CHECK(create(zk, "/c/container", "", ZOO_CONTAINER) == ZOK);
    CHECK(zoo_create_ttl(zk, "/c/ttl", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT_WITH_TTL, 600000, NULL, 0) == ZOK);

    struct String_vector children = {0};
    CHECK(zoo_get_children2(zk, "/c", 0, &children, &stat) == ZOK && children.count == 4 && stat.cversion == 4);
    deallocate_String_vector(&children);
    CHECK(zoo_delete(zk, "/c", -1) == ZNOTEMPTY);
    CHECK(zoo_delete(zk, "/c/null", 0) == ZOK);
    CHECK(zoo_exists(zk, "/c/null", 0, NULL) == ZNONODE);

    static char written[LARGE_VALUE_BYTES], received[LARGE_VALUE_BYTES];
    for (int i = 0; i < LARGE_VALUE_BYTES; i++) written[i] = (char)(i % 251);
    length = LARGE_VALUE_BYTES;
    CHECK(zoo_set(zk, "/c", written, length, -1) == ZOK);
    CHECK(zoo_get(zk, "/c", 0, received, &length, NULL) == ZOK && memcmp(written, received, sizeof written) == 0);
}

static void test_multi(zhandle_t *zk) {
    zoo_op_t ops[3];
    zoo_op_result_t results[3] = {0};
    struct Stat stat = {0};
    char path[64] = {0};
    zoo_create_op_init(&ops[0], "/multi", "a", 1, &ZOO_OPEN_ACL_UNSAFE, ZOO_PERSISTENT, path, sizeof path);
    zoo_set_op_init(&ops[1], "/multi", "b", 1, 0, &stat);
    zoo_check_op_init(&ops[2], "/multi", 1);
    CHECK(zoo_multi(zk, 3, ops, results) == ZOK && strcmp(path, "/multi") == 0 && stat.version == 1);

    zoo_delete_op_init(&ops[0], "/multi", -1);
    CHECK(zoo_multi(zk, 3, ops, results) == ZNONODE);
    CHECK(results[0].err == ZOK && results[1].err == ZNONODE && results[2].err == ZRUNTIMEINCONSISTENCY);
    CHECK(has_value(zk, "/multi", "b"));
}

static atomic_int ordered_reply_count;

// The context is the version that the reply must show.
static void count_ordered_reply(int error, const struct Stat *stat, const void *context) {
    if (error == ZOK && stat->version == (intptr_t)context) ordered_reply_count++;
}

static void test_pipeline(zhandle_t *zk) {
    CHECK(create(zk, "/pipeline", "", ZOO_PERSISTENT) == ZOK);
    for (intptr_t version = 1; version <= PIPELINE_LENGTH; version++) {
        zoo_aset(zk, "/pipeline", "x", 1, version - 1, count_ordered_reply, (void *)version);
        zoo_aexists(zk, "/pipeline", 0, count_ordered_reply, (void *)version);
    }
    EVENTUALLY(ordered_reply_count == 2 * PIPELINE_LENGTH);
}

static void test_watches(zhandle_t *watcher, zhandle_t *writer) {
    static atomic_int created, changed, child, deleted, removed;
    struct String_vector children = {0};
    CHECK(zoo_wexists(watcher, "/w", record_event, &created, NULL) == ZNONODE);
    CHECK(create(writer, "/w", "", ZOO_PERSISTENT) == ZOK);
    EVENTUALLY(created == ZOO_CREATED_EVENT);
    CHECK(zoo_wexists(watcher, "/w", record_event, &changed, NULL) == ZOK);
    CHECK(zoo_wget_children(watcher, "/w", record_event, &child, &children) == ZOK);
    CHECK(zoo_set(writer, "/w", "x", 1, -1) == ZOK);
    EVENTUALLY(changed == ZOO_CHANGED_EVENT);
    CHECK(child == 0);
    CHECK(create(writer, "/w/child", "", ZOO_PERSISTENT) == ZOK);
    EVENTUALLY(child == ZOO_CHILD_EVENT);

    CHECK(zoo_wexists(watcher, "/w", record_event, &removed, NULL) == ZOK);
    CHECK(zoo_remove_all_watches(watcher, "/w", ZWATCHTYPE_DATA, 0) == ZOK);
    CHECK(zoo_wexists(watcher, "/w/child", record_event, &deleted, NULL) == ZOK);
    CHECK(zoo_set(writer, "/w", "y", 1, -1) == ZOK);
    CHECK(zoo_delete(writer, "/w/child", -1) == ZOK);
    EVENTUALLY(deleted == ZOO_DELETED_EVENT);
    CHECK(removed != ZOO_CHANGED_EVENT);
}

static void test_acls(zhandle_t *owner, zhandle_t *other) {
    CHECK(zoo_create(owner, "/private", "x", 1, &ZOO_CREATOR_ALL_ACL, ZOO_PERSISTENT, NULL, 0) == ZINVALIDACL);
    CHECK(zoo_add_auth(owner, "digest", "bob:one", 7, NULL, NULL) == ZOK);
    CHECK(zoo_create(owner, "/private", "x", 1, &ZOO_CREATOR_ALL_ACL, ZOO_PERSISTENT, NULL, 0) == ZOK);
    CHECK(zoo_set(other, "/private", "y", 1, -1) == ZNOAUTH);
    struct ACL_vector acl = {0};
    struct Stat stat;
    CHECK(zoo_get_acl(owner, "/private", &acl, &stat) == ZOK && acl.count == 1 &&
          strcmp(acl.data[0].id.scheme, "digest") == 0 && strncmp(acl.data[0].id.id, "bob:", 4) == 0);
    deallocate_ACL_vector(&acl);
    CHECK(zoo_set_acl(owner, "/private", 0, &ZOO_OPEN_ACL_UNSAFE) == ZOK);
    CHECK(zoo_set(other, "/private", "y", 1, -1) == ZOK);
}

// The position of the client's server in the endpoints, counted from 1.
static int connected_node(zhandle_t *zk) {
    struct sockaddr_in address;
    socklen_t length = sizeof address;
    if (!zookeeper_get_connected_host(zk, (struct sockaddr *)&address, &length)) return 0;
    int node = 1;
    for (const char *colon = strchr(endpoints, ':'); colon; colon = strchr(colon + 1, ':'), node++) {
        if (atoi(colon + 1) == ntohs(address.sin_port)) return node;
    }
    return 0;
}

static int kill_node(int node) {
    char command[128];
    snprintf(command, sizeof command, "echo \"$SERVER_CTL\" | sed 's/{verb}/kill/; s/{i}/%d/' | sh", node);
    return system(command);
}

// Closes the session of `zk`.
static void test_session(zhandle_t *zk) {
    static atomic_int changed, deleted;
    const clientid_t id = *zoo_client_id(zk);
    struct Stat stat = {0};
    CHECK(create(zk, "/ephemeral", "", ZOO_EPHEMERAL) == ZOK);
    CHECK(create(zk, "/ephemeral/child", "", ZOO_PERSISTENT) == ZNOCHILDRENFOREPHEMERALS);
    CHECK(zoo_wexists(zk, "/ephemeral", record_event, &changed, &stat) == ZOK && stat.ephemeralOwner == id.client_id);

    // The session and its watch move to another node.
    CHECK(kill_node(connected_node(zk)) == 0);
    EVENTUALLY(zoo_set(zk, "/multi", "c", 1, -1) == ZOK);
    CHECK(zoo_client_id(zk)->client_id == id.client_id);
    zhandle_t *other = open_session(NULL);
    CHECK(zoo_set(other, "/ephemeral", "x", 1, -1) == ZOK);
    EVENTUALLY(changed == ZOO_CHANGED_EVENT);

    CHECK(zoo_wexists(other, "/ephemeral", record_event, &deleted, NULL) == ZOK);
    CHECK(zookeeper_close(zk) == ZOK);
    EVENTUALLY(deleted == ZOO_DELETED_EVENT);
    zhandle_t *resumed = open_session(&id);
    CHECK(zoo_state(resumed) == ZOO_EXPIRED_SESSION_STATE);
    zookeeper_close(resumed);
    zookeeper_close(other);
}

int main(int argc, char **argv) {
    if (argc != 2 || !getenv("SERVER_CTL")) {
        fputs("usage: SERVER_CTL=COMMAND c_client ENDPOINTS\n", stderr);
        return 2;
    }
    endpoints = argv[1];
    setvbuf(stdout, NULL, _IOLBF, 0);
    zoo_set_debug_level(ZOO_LOG_LEVEL_ERROR);
    zhandle_t *first = open_session(NULL);
    zhandle_t *second = open_session(NULL);
    test_nodes(first);
    test_multi(first);
    test_pipeline(first);
    test_watches(first, second);
    test_acls(first, second);
    CHECK(zookeeper_close(second) == ZOK);
    test_session(first);
    printf("C client %s: %d checks, %d failed\n", ZOO_VERSION, check_count, failure_count);
    return failure_count > 0;
}

// Carries IPv4 packets between three tun devices, and delays each. The arguments are the delay in nanoseconds, and
// the devices' descriptors. The last byte of a packet's destination is the number of its device, counted from 1.
#define _GNU_SOURCE
#include <poll.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { DEVICES = 3, SLOTS = 1024, LAST_DESTINATION_BYTE = 19 };

static struct packet {
    long due_nanos, size;
    unsigned device;
    unsigned char bytes[65536];
} queue[SLOTS];
static long head, tail, delay_nanos;

static long now_nanos(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

static void receive(int fd) {
    while (tail - head < SLOTS) {
        struct packet *packet = &queue[tail % SLOTS];
        packet->size = read(fd, packet->bytes, sizeof packet->bytes);
        if (packet->size <= LAST_DESTINATION_BYTE) return;
        packet->device = packet->bytes[LAST_DESTINATION_BYTE] - 1u;
        packet->due_nanos = now_nanos() + delay_nanos;
        if (packet->bytes[0] >> 4 == 4 && packet->device < DEVICES) tail++;
    }
}

int main(int count, char **arguments) {
    if (count != DEVICES + 2) return 2;
    delay_nanos = atol(arguments[1]);
    struct pollfd devices[DEVICES];
    for (int i = 0; i < DEVICES; i++) devices[i] = (struct pollfd){.fd = atoi(arguments[i + 2]), .events = POLLIN};
    for (;;) {
        long wait_nanos = queue[head % SLOTS].due_nanos - now_nanos();
        struct timespec timeout = {.tv_nsec = wait_nanos > 0 ? wait_nanos : 0};
        ppoll(devices, DEVICES, head < tail ? &timeout : NULL, NULL);
        for (int i = 0; i < DEVICES; i++) {
            if (devices[i].revents) receive(devices[i].fd);
        }
        while (head < tail && queue[head % SLOTS].due_nanos <= now_nanos()) {
            struct packet *packet = &queue[head++ % SLOTS];
            if (write(devices[packet->device].fd, packet->bytes, packet->size) < 0) return 1;
        }
    }
}

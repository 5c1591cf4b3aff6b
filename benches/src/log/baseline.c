/* The minimum cost of a log. `raw` appends a record to a file and syncs it. `group` does so in three processes over
 * loopback, and waits for a majority. There is no index, framing, checksum or recovery.
 *
 * Usage: baseline DIRECTORY BYTES. Reads one command per line from stdin: `raw COUNT` or `group COUNT`. Writes the records
 * sequentially, and prints one line for each with its latency in nanoseconds. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { FOLLOWERS = 2, MAX_RECORD = 1 << 20 };

static unsigned char record[sizeof(uint64_t) + MAX_RECORD];
static size_t record_bytes;

static void die(const char *what) {
    perror(what);
    exit(1);
}

static void write_all(int fd, const void *from, size_t bytes) {
    for (const char *at = from; bytes > 0;) {
        ssize_t written = write(fd, at, bytes);
        if (written < 0) die("write");
        at += written;
        bytes -= (size_t)written;
    }
}

/* Returns 0 at end of file, otherwise 1. */
static int read_all(int fd, void *to, size_t bytes) {
    for (char *at = to; bytes > 0;) {
        ssize_t got = read(fd, at, bytes);
        /* A peer that exits with unread data resets the connection. */
        if (got == 0 || (got < 0 && errno == ECONNRESET)) return 0;
        if (got < 0) die("read");
        at += got;
        bytes -= (size_t)got;
    }
    return 1;
}

static int log_file(const char *directory, int number) {
    char path[4096];
    snprintf(path, sizeof path, "%s/baseline-%d", directory, number);
    int fd = open(path, O_CREAT | O_WRONLY | O_APPEND, 0600);
    if (fd < 0) die(path);
    return fd;
}

static void append(int fd) {
    write_all(fd, record, record_bytes);
    if (fdatasync(fd) < 0) die("fdatasync");
}

static void without_delay(int fd) {
    int on = 1;
    if (setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) < 0) die("TCP_NODELAY");
}

static void follow(const char *directory, int number, const struct sockaddr_in *leader) {
    int file = log_file(directory, number);
    int connection = socket(AF_INET, SOCK_STREAM, 0);
    if (connection < 0 || connect(connection, (const struct sockaddr *)leader, sizeof *leader) < 0) die("connect");
    without_delay(connection);
    while (read_all(connection, record, record_bytes)) {
        append(file);
        write_all(connection, record, sizeof(uint64_t));
    }
    exit(0);
}

static uint64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

/* Waits until one of the followers has the record. */
static void await(struct pollfd *followers, uint64_t number) {
    for (;;) {
        if (poll(followers, FOLLOWERS, -1) < 0) die("poll");
        for (int i = 0; i < FOLLOWERS; i++) {
            uint64_t acknowledged;
            if (!followers[i].revents) continue;
            if (!read_all(followers[i].fd, &acknowledged, sizeof acknowledged)) die("a follower is gone");
            if (acknowledged == number) return;
        }
    }
}

int main(int argc, char **argv) {
    record_bytes = argc == 3 ? sizeof(uint64_t) + strtoul(argv[2], NULL, 10) : 0;
    if (record_bytes <= sizeof(uint64_t) || record_bytes > sizeof record) {
        fprintf(stderr, "usage: baseline DIRECTORY BYTES\n");
        return 2;
    }
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (listener < 0 || bind(listener, (struct sockaddr *)&address, sizeof address) < 0 ||
        listen(listener, FOLLOWERS) < 0 || getsockname(listener, (struct sockaddr *)&address, &length) < 0)
        die("listen");
    struct pollfd followers[FOLLOWERS];
    for (int i = 0; i < FOLLOWERS; i++) {
        pid_t child = fork();
        if (child < 0) die("fork");
        if (child == 0) follow(argv[1], i + 1, &address);
        followers[i] = (struct pollfd){.fd = accept(listener, NULL, NULL), .events = POLLIN};
        if (followers[i].fd < 0) die("accept");
        without_delay(followers[i].fd);
    }
    int file = log_file(argv[1], 0);
    char order[64], kind[16];
    unsigned long count;
    uint64_t number = 0;
    while (fgets(order, sizeof order, stdin)) {
        if (sscanf(order, "%15s %lu", kind, &count) != 2) die("order");
        int is_group = strcmp(kind, "group") == 0;
        for (; count > 0; count--) {
            uint64_t begin = now_ns();
            number++;
            memcpy(record, &number, sizeof number);
            for (int i = 0; is_group && i < FOLLOWERS; i++) write_all(followers[i].fd, record, record_bytes);
            append(file);
            if (is_group) await(followers, number);
            printf("%llu\n", (unsigned long long)(now_ns() - begin));
        }
        fflush(stdout);
    }
    return 0;
}

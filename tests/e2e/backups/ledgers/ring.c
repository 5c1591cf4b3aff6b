// Usage: ring RING POSITION
//
// Stores the numbers 1, 2, 3, ... through mmap in the pages of the file RING, and each number with
// write(2) in the file POSITION. A store to a dirty page changes no timestamp, so a backup that
// trusts timestamps has a ring that lags behind the position.

#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

// All pages are dirty again before restic has started.
enum { PAGES = 8, INTERVAL_US = 10000 };

struct page {
    _Alignas(4096) volatile long number;
};

// Returns the sum of a ring whose last number is `position`.
static long sum_at(long position) {
    long sum = 0;
    for (long number = position; number > 0 && number > position - PAGES; number--) sum += number;
    return sum;
}

int main(int count, char **arguments) {
    if (count != 3) errx(2, "usage: ring RING POSITION");
    setlinebuf(stdout);

    size_t size = PAGES * sizeof(struct page);
    int ring_file = open(arguments[1], O_RDWR | O_CREAT, 0600);
    if (ring_file < 0 || ftruncate(ring_file, size) < 0) err(1, "%s", arguments[1]);
    struct page *ring = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, ring_file, 0);
    if (ring == MAP_FAILED) err(1, "mmap");

    long position = 0;
    int position_file = open(arguments[2], O_RDWR | O_CREAT, 0600);
    if (position_file < 0 || read(position_file, &position, sizeof position) < 0)
        err(1, "%s", arguments[2]);

    // The last run may have ended between its two writes.
    long sum = 0;
    for (int page = 0; page < PAGES; page++) sum += ring[page].number;
    if (sum == sum_at(position) || sum == sum_at(position + 1)) {
        printf("opened %ld\n", position);
    } else {
        printf("wrong sums %ld %ld\n", sum, sum_at(position));
    }

    for (;;) {
        position++;
        ring[position % PAGES].number = position;
        if (pwrite(position_file, &position, sizeof position, 0) < 0) err(1, "%s", arguments[2]);
        printf("committed %ld\n", position);
        usleep(INTERVAL_US);
    }
}

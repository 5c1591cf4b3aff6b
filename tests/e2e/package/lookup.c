// Looks a name up ten times per second, and exits at the first failure. Each success creates the file `resolved`.

#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <unistd.h>

int main(void) {
    struct addrinfo *addresses;
    int error;
    while ((error = getaddrinfo("web.marathon.mesos", NULL, NULL, &addresses)) == 0) {
        freeaddrinfo(addresses);
        close(creat("resolved", 0644));
        usleep(100000);
    }
    fprintf(stderr, "%s\n", gai_strerror(error));
    return 1;
}

// `map-file FILE` keeps all pages of a file mapped until it is killed. The kernel then ignores the advice to evict them.
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

int main(int count, char **arguments) {
    int file = count == 2 ? open(arguments[1], O_RDONLY) : -1;
    if (mmap(NULL, lseek(file, 0, SEEK_END), PROT_READ, MAP_SHARED | MAP_POPULATE, file, 0) == MAP_FAILED) {
        perror("map-file");
        return 1;
    }
    puts("mapped");
    fflush(stdout);
    return pause();
}

/* Answers names under ".test" from files: a delay in milliseconds, then addresses. See resolver.rs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static void wait_milliseconds(long count) {
    struct timespec left = {count / 1000, count % 1000 * 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **list) {
    lookup *system_lookup = (lookup *)dlsym(RTLD_NEXT, "getaddrinfo");
    const char *folder = getenv("TESTKIT_NAMES");
    int is_numeric = hints && (hints->ai_flags & AI_NUMERICHOST);
    if (!folder || !host || is_numeric || fnmatch("*.test", host, FNM_PATHNAME) != 0)
        return system_lookup(host, service, hints, list);

    char path[PATH_MAX], address[64];
    snprintf(path, sizeof path, "%s/%s", folder, host);
    FILE *record = fopen(path, "re");
    if (!record) return EAI_NONAME;

    long delay;
    if (fscanf(record, "%ld", &delay) == 1) wait_milliseconds(delay);

    /* glibc frees a list entry by entry, so lists can be joined. */
    struct addrinfo **end = list, *part;
    while (fscanf(record, "%63s", address) == 1) {
        if (system_lookup(address, service, hints, &part) != 0) continue;
        for (*end = part; *end; end = &(*end)->ai_next) {
        }
    }
    fclose(record);
    return end == list ? EAI_AGAIN : 0;
}

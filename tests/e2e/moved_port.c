/* Preloaded into an agent: with MOVED_PORT=FROM:TO,..., its connections to port FROM of 127.0.0.1 go to port TO. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>

int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t size) {
  static int (*next)(int, __CONST_SOCKADDR_ARG, socklen_t);
  if (!next) next = dlsym(RTLD_NEXT, "connect");
  const struct sockaddr_in *asked = address.__sockaddr_in__;
  if (size < sizeof *asked || asked->sin_family != AF_INET || asked->sin_addr.s_addr != htonl(INADDR_LOOPBACK))
    return next(fd, address, size);
  const char *ports = getenv("MOVED_PORT");
  unsigned short from, to;
  int length;
  struct sockaddr_in moved = *asked;
  while (ports && sscanf(ports, "%hu:%hu%n", &from, &to, &length) == 2) {
    if (asked->sin_port == htons(from)) moved.sin_port = htons(to);
    ports = ports[length] ? ports + length + 1 : NULL;
  }
  return next(fd, &moved, sizeof moved);
}

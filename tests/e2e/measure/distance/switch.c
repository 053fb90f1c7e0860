// A network switch that delays packets, for kernels without netem.
//
// Usage: switch MICROSECONDS. Creates the devices port0 to port3, prints a line, and passes each IPv4 packet for the
// address x.x.x.N to port N. Packets between the ports 1 to 3 are delayed.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { PORTS = 4, PACKET_BYTES_MAX = 9000, QUEUED_MAX = 4096, LAST_BYTE_OF_DESTINATION = 19 };

struct packet {
  int64_t due_ns;
  ssize_t length;
  uint8_t bytes[PACKET_BYTES_MAX];
};

static struct pollfd ports[PORTS];
static struct packet queue[QUEUED_MAX];

static int64_t now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static int destination_of(const struct packet *packet) {
  return packet->bytes[LAST_BYTE_OF_DESTINATION] % PORTS;
}

// A port that is down loses the packet, like a real one.
static void deliver(const struct packet *packet) {
  ssize_t written = write(ports[destination_of(packet)].fd, packet->bytes, packet->length);
  (void)written;
}

int main(int count, char **arguments) {
  if (count != 2) errx(2, "usage: switch MICROSECONDS");
  int64_t delay_ns = atoll(arguments[1]) * 1000;
  prctl(PR_SET_TIMERSLACK, 1);
  for (int port = 0; port < PORTS; port++) {
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, IFNAMSIZ, "port%d", port);
    ports[port] = (struct pollfd){.fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK), .events = POLLIN};
    if (ioctl(ports[port].fd, TUNSETIFF, &request)) err(1, "can't create %s", request.ifr_name);
  }
  puts("ready");
  fflush(stdout);

  for (uint64_t first = 0, end = 0;;) {
    while (first < end && queue[first % QUEUED_MAX].due_ns <= now_ns()) deliver(&queue[first++ % QUEUED_MAX]);
    int64_t wait_ns = first < end ? queue[first % QUEUED_MAX].due_ns - now_ns() : 1000000000;
    if (wait_ns < 0) continue;
    ppoll(ports, PORTS, &(struct timespec){wait_ns / 1000000000, wait_ns % 1000000000}, NULL);
    for (int port = 0; port < PORTS; port++) {
      if (!ports[port].revents) continue;
      if (end - first == QUEUED_MAX) errx(1, "more than %d packets are delayed", QUEUED_MAX);
      struct packet *packet = &queue[end % QUEUED_MAX];
      packet->length = read(ports[port].fd, packet->bytes, PACKET_BYTES_MAX);
      if (packet->length <= LAST_BYTE_OF_DESTINATION || packet->bytes[0] >> 4 != 4) continue;
      packet->due_ns = now_ns() + delay_ns;
      if (port == 0 || destination_of(packet) == 0) {
        deliver(packet);
      } else {
        end++;
      }
    }
  }
}

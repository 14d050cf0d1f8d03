# Three managers on one machine. They need the image of the Dockerfile, and a founder's token:
#
#   gossipctl prepare tokens
#   GOSSIPD_JOIN_TOKEN=$(cat tokens/founder-token) docker compose up --detach
x-node: &node
  image: gossipd
  restart: unless-stopped
  environment:
    GOSSIPD_SEEDS: node1,node2,node3
    # Only the first start with an empty volume needs a valid token.
    GOSSIPD_JOIN_TOKEN: ${GOSSIPD_JOIN_TOKEN:-unset}
    GOSSIPD_ADVERTISE_ADDR: eth0

services:
  node1:
    <<: *node
    hostname: node1
    volumes: ["node1:/var/lib/gossipd"]
  node2:
    <<: *node
    hostname: node2
    volumes: ["node2:/var/lib/gossipd"]
  node3:
    <<: *node
    hostname: node3
    volumes: ["node3:/var/lib/gossipd"]

volumes:
  node1:
  node2:
  node3:

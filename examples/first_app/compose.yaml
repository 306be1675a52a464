# The cluster of docs/guides/start.md: three nodes on ports 7001 to 7003 of the loopback interface.
# Their options are in the extended file, which also has Prometheus and Grafana.
name: shop

services:
  kiwi1:
    extends: {file: ../../utils/deploy/compose/compose.yaml, service: kiwi1}
  kiwi2:
    extends: {file: ../../utils/deploy/compose/compose.yaml, service: kiwi2}
  kiwi3:
    extends: {file: ../../utils/deploy/compose/compose.yaml, service: kiwi3}
  # This job bootstraps the cluster at the first start.
  create:
    extends: {file: ../../utils/deploy/compose/compose.yaml, service: create}

volumes: {kiwi1: {}, kiwi2: {}, kiwi3: {}, founding: {}}

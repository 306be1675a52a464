apiVersion: 1
providers:
  - {name: Kiwi, folder: Kiwi, type: file, options: {path: /etc/grafana/dashboards}}

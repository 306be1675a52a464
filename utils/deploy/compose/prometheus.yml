global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [kiwi.yml]
scrape_configs:
  - job_name: kiwi
    authorization: {credentials_file: /run/secrets/metrics-token}
    static_configs: [{targets: ["kiwi1:9722", "kiwi2:9722", "kiwi3:9722"]}]

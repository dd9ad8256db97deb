# An example. `havre console add prometheus --role monitor --generate` prints the password,
# `havre console authority` the authority.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: havre
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: havre-authority.pem
    basic_auth:
      username: prometheus
      password_file: havre-password
    static_configs:
      # Every node by its own address, never by a virtual one.
      - targets: ["192.0.2.1:9452", "192.0.2.2:9452"]
        labels:
          cluster: north

# An example configuration. `havre console add prometheus --role monitor --generate` prints the
# password, and `havre console authority` prints the CA certificate.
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
      # List every node by its own address. Never use a virtual IP address.
      - targets: ["192.0.2.1:9452", "192.0.2.2:9452"]
        labels:
          cluster: north

# An example configuration. `havre console token add prometheus --role monitor` prints the
# token, and `havre console authority` prints the CA certificate.
rule_files:
  - alerts.yml

scrape_configs:
  - job_name: havre
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: havre-authority.pem
    authorization:
      credentials_file: havre-token
    static_configs:
      # List every node by its own address. Never use a virtual IP address.
      - targets: ["192.0.2.1:9452", "192.0.2.2:9452"]
        labels:
          cluster: north

# Scrapes all daemons of one Mezzo cluster; see docs/operate/monitoring.md.
# Replace 10.0.0.1 with the address of any master. Paths are relative to this file.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files: [mezzo-rules.yml]

scrape_configs:
  - job_name: mezzo
    scheme: https
    # Created by: mezzo logins create prometheus --permissions viewer --ttl 365d --cert-dir mezzo
    tls_config: &login {ca_file: mezzo/ca.pem, cert_file: mezzo/cert.pem, key_file: mezzo/key.pem}
    http_sd_configs:
      # Repeat this entry for each master, so that discovery works while a master is down.
      - url: https://10.0.0.1:5050/metrics/targets
        refresh_interval: 10s
        tls_config: *login

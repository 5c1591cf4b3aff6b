# Settings of Nomad in all benchmarks. They change no timer.

# Development mode would log at the level DEBUG.
log_level            = "INFO"
disable_update_check = true

client {
  # Advertise more resources than the machine has, so that all tasks fit.
  cpu_total_compute = 1000000
  memory_total_mb   = 1000000

  # Do not collect finished allocations during a measurement.
  gc_max_allocs            = 10000
  gc_disk_usage_threshold  = 100
  gc_inode_usage_threshold = 100

  # Do not probe for clouds and unused drivers, which would delay the start.
  options = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist"     = "raw_exec"
  }
}

consul {
  auto_advertise   = false
  client_auto_join = false
  server_auto_join = false
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}

# Added to the settings of ../rivals/nomad/agent.hcl.

client {
  options = {
    "driver.allowlist" = "docker"
  }
}

plugin "docker" {
  config {
    endpoint = "DOCKER_HOST"
  }
}

# Added to the settings of agent.hcl.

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

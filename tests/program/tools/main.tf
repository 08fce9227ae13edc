terraform {
  required_providers {
    # `run` puts kreuzwerker/docker there.
    docker = { source = "localhost/tools/docker" }
  }
}

variable "page" {}

resource "docker_network" "site" {
  name   = "site"
  driver = "overlay"
}

resource "docker_volume" "site" {
  name = "site"
}

resource "docker_secret" "site" {
  name = "site"
  data = base64encode("sesame")
}

resource "docker_config" "site" {
  name = "site-${var.page}"
  data = base64encode(var.page)
  lifecycle { create_before_destroy = true }
}

resource "docker_service" "site" {
  name = "site"
  mode {
    replicated { replicas = 2 }
  }
  task_spec {
    container_spec {
      image = "localhost/web:1"
      env   = { MODE = "live" }
      configs {
        config_id   = docker_config.site.id
        config_name = docker_config.site.name
        file_name   = "/www/index.html"
      }
      secrets {
        secret_id   = docker_secret.site.id
        secret_name = docker_secret.site.name
        file_name   = "password"
      }
    }
    resources {
      limits { memory_bytes = 67108864 }
    }
    networks_advanced { id = docker_network.site.id }
  }
  endpoint_spec {
    ports {
      target_port    = 80
      published_port = 8083
    }
  }
}

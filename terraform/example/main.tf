# A PostgreSQL cluster with a database, a user, backups and alerts. docs/automation/terraform.md says how to run it.

terraform {
  required_providers {
    mainstay = { source = "mainstay.internal/mainstay/mainstay" }
  }
}

variable "backup_directory" {
  description = "A directory on a second disk of Mainstay's host"
  type        = string
}

variable "slack_url" {
  description = "The URL of an incoming webhook"
  type        = string
  sensitive   = true
}

resource "mainstay_project" "store" {
  name = "store"
}

resource "mainstay_storage" "disk" {
  project = mainstay_project.store.name
  name    = "disk"
  kind    = "local"
  path    = var.backup_directory
}

resource "mainstay_cluster" "shop" {
  project            = mainstay_project.store.name
  name               = "shop"
  engine             = "postgres"
  plan               = "small"
  replicas           = 1
  settings           = { work_mem = "16MB" }
  allow_list         = ["10.0.0.0/8", "127.0.0.0/8"]
  storages           = [mainstay_storage.disk.name]
  pitr_days          = 7
  maintenance_window = "sun 03:00-05:00"
  protected          = true
}

resource "mainstay_database" "orders" {
  cluster_id = mainstay_cluster.shop.id
  name       = "orders"
}

resource "mainstay_database_user" "web" {
  cluster_id = mainstay_cluster.shop.id
  name       = "web"
  access     = "owner"
  databases  = [mainstay_database.orders.name]
}

resource "mainstay_schedule" "nightly" {
  cluster_id     = mainstay_cluster.shop.id
  name           = "default"
  times          = ["02:30"]
  retention_days = 14
}

resource "mainstay_notifier" "team" {
  project = mainstay_project.store.name
  name    = "team"
  kind    = "slack"
  url     = var.slack_url
}

output "database_url" {
  value     = mainstay_database_user.web.url
  sensitive = true
}

//! The dashboard's HTTPS certificate. The browser tests are in `web/e2e`.

mod acme;

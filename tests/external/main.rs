//! Tests with third-party clients. They are a package of their own, so that `make test` does not compile their
//! dependencies. `make test-page`, `test-async` and `test-clients` build `synod` and `synodd`, and then run them.

mod page;
mod redis_rs;
#[path = "../support/mod.rs"]
mod support;
mod tokio_client;

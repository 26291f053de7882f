//! Clients that are generated from a node's own OpenAPI file. Each program prints the operations that it has run.

use super::schema::Document;
use crate::support::redis::Redis;
use crate::support::run::{Run, with_path};
use crate::support::{directory, http_get, start_cluster};
use std::collections::BTreeSet;

/// Runs a script in a new directory that has `openapi.json`. `$GENERATORS` is where `make test-generated` installs them.
fn runs_every_operation(script: &str) {
    let cluster = start_cluster(1, &super::FLAGS);
    let place = directory();
    Redis::connect(cluster.redis_address(1)).must("RPUSH jobs a");
    let (_, served) = http_get(cluster.debug_address(1), "/v1/openapi.json", "localhost");
    std::fs::write(place.path().join("openapi.json"), served).unwrap();
    let mut shell = with_path("sh");
    shell.args(["-ec", script]).current_dir(place.path()).env("no_proxy", "*");
    shell.env("PROGRAMS", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api/generated"));
    let output = shell.env("URL", format!("http://{}", cluster.api_address(1))).run().ok().stdout;

    let document = Document::new().root;
    let paths = document["paths"].as_object().unwrap();
    let all = paths.iter().flat_map(|(path, item)| {
        item.as_object().unwrap().keys().map(move |method| format!("{} {path}", method.to_uppercase()))
    });
    let requests = Vec::from_iter(output.lines());
    let is_run = |route: &String| match route.split_once('{') {
        Some((fixed, _)) => requests.iter().any(|request| request.starts_with(fixed)),
        None => requests.contains(&route.as_str()),
    };
    assert_eq!(BTreeSet::from_iter(all.filter(|route| !is_run(route))), BTreeSet::new(), "{output}");
}

#[test]
#[ignore = "needs openapi-python-client: make test-generated"]
fn a_client_from_openapi_python_client_runs_every_route() {
    runs_every_operation(
        r#"PATH=$GENERATORS/python/bin:$PATH
        echo 'post_hooks: []' >config.yaml
        openapi-python-client generate --path openapi.json --config config.yaml --meta none --fail-on-warning >&2
        PYTHONPATH=. python "$PROGRAMS/routes.py" "$URL""#,
    );
}

#[test]
#[ignore = "needs openapi-typescript: make test-generated"]
fn a_client_from_openapi_typescript_runs_every_route() {
    runs_every_operation(
        r#"ln -s "$GENERATORS/node_modules" .
        cp "$PROGRAMS/routes.ts" "$PROGRAMS/package.json" .
        node_modules/.bin/openapi-typescript openapi.json --output schema.d.ts >&2
        node_modules/.bin/tsc --strict --skipLibCheck --target es2022 --module nodenext routes.ts >&2
        node routes.js "$URL""#,
    );
}

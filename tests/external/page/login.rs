//! Who is signed in: by a secret, by a certificate, or through a login proxy.

use super::browser::Browser;
use super::keys::{API, click, click_row, rows_are, run_shown_undo, wait_for_text};
use super::open;
use crate::support::run::{Run, synod};
use crate::support::{TLS, TestCluster, directory, start_default_cluster};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;

/// Whether anything in the page, visible or not, names the keys below `hr/` or the value there.
const HAS_WAGES: &str = "/hr(\\/|%2f)|90210/i.test([
    location.href, ...[...document.querySelectorAll('main, a')].map((it) => it.outerHTML),
    ...[...document.querySelectorAll('input, textarea')].map((it) => it.value)].join())";

/// One node with the keys `hr/ann` and `shop/chair`, and their users.
struct Company {
    cluster: TestCluster,
    secrets: BTreeMap<&'static str, String>,
    directory: tempfile::TempDir,
}

impl Company {
    fn start() -> Company {
        let directory = directory();
        let users = directory.path().join("users");
        let add = |name: &str, rights: &str| {
            synod(["user", "add", name]).args(rights.split(' ')).arg("--users").arg(&users).run().ok().stdout
        };
        add("admin", "admin --no-secret");
        let rights = [("hr", "write=hr/"), ("shop", "read=shop/"), ("ops", "admin"), ("pager", "monitor read=shop/")];
        let secrets = rights.map(|(name, rights)| (name, add(name, rights).trim().to_owned())).into();

        let users = users.to_str().expect("a path in text");
        let cluster = start_default_cluster(1, &[TLS, "--users", users, API[0], API[1]]);
        cluster.synod(["put", "shop/chair", "1"]).run().ok();
        cluster.synod(["put", "hr/ann", "90210"]).run().ok();
        Company { cluster, secrets, directory }
    }

    /// Opens the page at this fragment in a new browser, and signs in.
    fn visit(&self, fragment: &str, user: &str) -> Browser {
        let mut browser = Browser::start(&[]);
        browser.open(&format!("http://{}/{fragment}", self.cluster.nodes.debug_address(1)));
        sign_in(&mut browser, &self.secrets[user]);
        browser
    }

    /// Adds a user with these rights.
    fn hire(&mut self, name: &'static str, rights: &str) {
        let secret = self.change_users(&format!("add {name} {rights}"));
        self.secrets.insert(name, secret);
    }

    /// Gives a user other rights, with the same secret.
    fn replace_right(&mut self, old: &str, new: &str) {
        let users = self.directory.path().join("users");
        let text = fs::read_to_string(&users).expect("the file can be read");
        fs::write(&users, text.replace(old, new)).expect("the file is written");
        crate::support::secured::apply_users(&mut self.cluster, users);
    }

    /// Runs `synod user`, and applies the file. Returns the output.
    fn change_users(&mut self, line: &str) -> String {
        let users = self.directory.path().join("users");
        let output = synod(["user"]).args(line.split(' ')).arg("--users").arg(&users).run().ok().stdout;
        crate::support::secured::apply_users(&mut self.cluster, users);
        output.trim().to_owned()
    }
}

fn sign_in(browser: &mut Browser, secret: &str) {
    browser.type_into("secret", secret);
    assert_eq!(browser.eval("[...document.querySelectorAll('main')].some((view) => view.checkVisibility())"), false);
    browser.eval("document.querySelector('#door button').click()");
}

fn assert_no_secret_is_stored(browser: &mut Browser) {
    let kept = "[localStorage.length, sessionStorage.length, document.cookie, location.href.includes('syn_')]";
    assert_eq!(browser.eval(kept), json!([0, 0, "", false]));
}

fn open_wages(browser: &mut Browser) {
    click_row(browser, "ann");
    click(browser, "show-changes");
    wait_for_text(browser, "changes", "90210");
    assert_eq!(browser.eval(HAS_WAGES), true);
}

#[test]
fn an_admin_sees_the_cluster_and_a_user_only_their_keys() {
    let company = Company::start();
    let mut browser = company.visit("#cluster", "shop");
    wait_for_text(&mut browser, "door-problem", "admin");

    browser.eval("location.hash = '#keys'");
    browser.wait_for(&rows_are(&["chair"]));
    browser.wait_for("document.getElementById('members').textContent");
    assert_eq!(browser.eval("document.getElementById('holders').checkVisibility()"), false);
    click_row(&mut browser, "chair");
    browser.type_into("value", "2");
    click(&mut browser, "save");
    browser.wait_for("/^Not saved: .*shop/.test(document.getElementById('outcome').textContent)");
    click(&mut browser, "discard");
    browser.type_into("prefix", "hr/");
    wait_for_text(&mut browser, "tree-note", "may read: shop/");
    assert_eq!(browser.eval("document.body.innerText.includes('hr/ann')"), false);

    browser.eval("location.hash = '#cluster'");
    sign_in(&mut browser, &company.secrets["ops"]);
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");
    assert_no_secret_is_stored(&mut browser);
}

#[test]
fn second_user_gets_no_keys_of_the_first() {
    let company = Company::start();
    let mut browser = company.visit("#keys", "hr");
    open_wages(&mut browser);
    browser.type_into("value", "90210 and a bonus");

    browser.eval("location.hash = '#cluster'");
    wait_for_text(&mut browser, "door-problem", "monitor");
    sign_in(&mut browser, &company.secrets["pager"]);
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");
    assert_eq!(browser.eval(HAS_WAGES), false);

    click(&mut browser, "keys-tab");
    browser.wait_for(&rows_are(&["chair"]));
    assert_eq!(browser.eval(HAS_WAGES), false);
    assert_no_secret_is_stored(&mut browser);
}

#[test]
fn back_leads_to_no_key_of_the_first_user() {
    let company = Company::start();
    // One entry of the tab's history comes from a link, and two from clicks.
    company.cluster.synod(["put", "hr/bob", "1"]).run().ok();
    let mut browser = company.visit("#keys/hr/bob", "hr");
    for name in ["ann", "bob"] {
        click_row(&mut browser, name);
        wait_for_text(&mut browser, "key-name", name);
    }
    click(&mut browser, "sign-out");
    sign_in(&mut browser, &company.secrets["shop"]);
    browser.wait_for(&rows_are(&["chair"]));

    for _ in 0..2 {
        browser
            .eval("new Promise((resolve) => { addEventListener('hashchange', () => resolve(true)); history.back(); })");
        assert_eq!(browser.eval(HAS_WAGES), false);
    }
}

#[test]
fn second_user_gets_no_writes_of_the_first() {
    let mut company = Company::start();
    let mut browser = company.visit("", "ops");
    browser.wait_for(HAS_WAGES);

    company.change_users("remove ops");
    sign_in(&mut browser, &company.secrets["pager"]);
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");
    assert_eq!(browser.eval(HAS_WAGES), false);
}

#[test]
fn draft_outlasts_a_new_secret_of_its_user() {
    let mut company = Company::start();
    let mut browser = company.visit("#keys/hr/ann", "hr");
    wait_for_text(&mut browser, "value", "90210");
    browser.type_into("value", "more");

    let secret = company.change_users("add-secret hr");
    company.change_users("drop-secret hr");
    sign_in(&mut browser, &secret);
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");
    assert_eq!(company.cluster.synod(["get", "hr/ann"]).run().ok().stdout, "more\n");
}

#[test]
fn signing_out_forgets_the_selected_key() {
    let company = Company::start();
    let mut browser = company.visit("#keys", "hr");
    open_wages(&mut browser);
    click(&mut browser, "sign-out");
    browser.wait_for("document.getElementById('secret').checkVisibility()");
    assert_eq!(browser.eval(HAS_WAGES), false);
}

#[test]
fn back_after_signing_out_names_no_key() {
    let company = Company::start();
    company.cluster.synod(["put", "hr/bob", "1"]).run().ok();
    let mut browser = company.visit("#keys", "hr");
    for name in ["ann", "bob"] {
        click_row(&mut browser, name);
        wait_for_text(&mut browser, "key-name", name);
    }
    click(&mut browser, "sign-out");
    browser.wait_for("document.getElementById('secret').checkVisibility()");

    browser.eval("new Promise((resolve) => { addEventListener('hashchange', () => resolve(true)); history.back(); })");
    assert_eq!(browser.eval(HAS_WAGES), false);
}

#[test]
fn removed_user_is_told_why() {
    let mut company = Company::start();
    let mut browser = company.visit("#keys/hr/ann", "hr");
    wait_for_text(&mut browser, "value", "90210");
    company.change_users("remove hr");
    wait_for_text(&mut browser, "door-problem", "The user hr was removed");

    // A request without the secret keeps the reason.
    browser.eval("document.getElementById('door').hidden = true; location.hash = '#cluster'");
    wait_for_text(&mut browser, "door-problem", "The user hr was removed");
}

#[test]
fn new_rights_start_the_key_browser_afresh() {
    let mut company = Company::start();
    let mut browser = company.visit("#keys", "hr");
    open_wages(&mut browser);

    // The rights of others do not matter.
    browser.type_into("value", "90210 and a bonus");
    company.hire("temp", "read=shop/");
    company.cluster.synod(["put", "hr/bob", "1"]).run().ok();
    browser.wait_for(&rows_are(&["ann", "bob"]));
    wait_for_text(&mut browser, "value", "bonus");

    company.replace_right("write=hr/", "write=shop/");
    browser.wait_for(&rows_are(&["chair"]));
    assert_eq!(browser.eval(HAS_WAGES), false);
    assert_no_secret_is_stored(&mut browser);
}

#[test]
fn new_rights_start_the_cluster_view_afresh() {
    let mut company = Company::start();
    company.hire("audit", "monitor read=h");
    let mut browser = company.visit("", "audit");
    browser.wait_for(HAS_WAGES);

    company.replace_right("read=h", "read=x");
    browser.wait_for(&format!("!{HAS_WAGES}"));
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");
    assert_eq!(browser.eval(HAS_WAGES), false);
}

#[test]
fn shown_undo_needs_no_further_rights() {
    let company = Company::start();
    let mut synod = company.cluster.synod([""; 0]);
    synod.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY").env("SYNOD_SECRET", &company.secrets["hr"]);
    let mut browser = company.visit("#keys/hr/ann", "hr");
    wait_for_text(&mut browser, "value", "90210");

    click(&mut browser, "delete");
    run_shown_undo(&mut browser, "outcome", &synod);
    assert_eq!(company.cluster.synod(["get", "hr/ann"]).run().ok().stdout, "90210\n");

    click(&mut browser, "delete-prefix");
    click(&mut browser, "confirm-yes");
    run_shown_undo(&mut browser, "prefix-outcome", &synod);
    assert_eq!(company.cluster.synod(["get", "hr/ann"]).run().ok().stdout, "90210\n");
}

#[test]
fn user_of_some_locks_sees_those() {
    let mut company = Company::start();
    company.hire("team", "own=shop/ write=lock/mail/ read=lock/mail/out");
    for (lock, holder) in [("shop/job", "ann"), ("mail/out", "bob"), ("hr/job", "zoe")] {
        let lease = format!("lock/{lock}/1");
        company.cluster.synod(["lease", "grant", "1h", "--id", &lease]).run().ok();
        company.cluster.synod(["put", &format!("lock/{lock}"), holder, "--lease", &lease]).run().ok();
    }

    let mut browser = company.visit("#keys", "team");
    wait_for_text(&mut browser, "locks", "Held by ann");
    let names = "[...document.querySelectorAll('#locks button')].map((link) => link.textContent)";
    assert_eq!(browser.eval(names), json!(["mail/out", "shop/job"]));
}

#[test]
fn user_of_one_prefix_begins_at_the_keys() {
    let company = Company::start();
    let mut browser = company.visit("", "shop");
    browser.wait_for(&rows_are(&["chair"]));
    wait_for_text(&mut browser, "state-text", "as shop");
    browser.wait_for("document.getElementById('sign-out').checkVisibility()");
}

#[test]
fn wrong_secret_offers_no_sign_out() {
    let company = Company::start();
    let mut browser = Browser::start(&[]);
    open(&mut browser, &company.cluster, 1);
    sign_in(&mut browser, &format!("syn_{}", "a".repeat(32)));
    wait_for_text(&mut browser, "door-problem", "No user has this secret");
    assert_eq!(browser.eval("document.getElementById('sign-out').hidden"), true);
}

#[test]
fn refusal_names_the_prefix() {
    let company = Company::start();
    let mut browser = company.visit("#keys", "shop");
    browser.wait_for(&rows_are(&["chair"]));
    browser.type_into("prefix", "shop");
    wait_for_text(&mut browser, "tree", r#"shop may not read all keys with the prefix "shop""#);

    browser.eval("location.hash = '#keys/hr/ann'");
    wait_for_text(&mut browser, "outcome", r#"shop may not read "hr/ann""#);
}

/// Follows the steps on the sign-in form. `pk12util` and `certutil` do what the browser's dialog for certificates does.
#[test]
fn certificate_signs_in_without_a_secret() {
    let company = Company::start();
    let files = BTreeMap::from_iter(company.cluster.variables());
    let home = directory();
    let import = r#"set -e
        mkdir -p .pki/nssdb Default
        certutil -d sql:.pki/nssdb -N --empty-password
        certutil -d sql:.pki/nssdb -A -n synod -t C,, -i "$SYNOD_TLS_CA"
        openssl pkcs12 -export -in "$SYNOD_TLS_CERT" -inkey "$SYNOD_TLS_KEY" -out user.p12 -passout pass:
        pk12util -d sql:.pki/nssdb -i user.p12 -W ''"#;
    Command::new("sh").args(["-c", import]).envs(files).current_dir(home.path()).run().ok();

    // A person would choose the certificate in a dialog.
    let address = company.cluster.nodes.debug_address(1);
    let choice = json!({ format!("https://{address},*"): { "setting": { "filters": [{}] } } });
    let settings =
        json!({ "profile": { "content_settings": { "exceptions": { "auto_select_certificate": choice } } } });
    fs::write(home.path().join("Default/Preferences"), settings.to_string()).expect("the file is written");

    let mut browser = Browser::start_in(home, &[], &[]);
    open(&mut browser, &company.cluster, 1);
    browser.wait_for("document.getElementById('door').checkVisibility()");
    browser.eval("document.getElementById('secure-page').click()");
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");

    browser.eval("location.hash = '#keys/hr/ann'");
    wait_for_text(&mut browser, "value", "90210");
    browser.type_into("value", "more");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "key-facts", "4 bytes");
    wait_for_text(&mut browser, "key-facts", "by admin");
    assert_eq!(
        browser.eval("[location.protocol, document.getElementById('sign-out').hidden]"),
        json!(["https:", true])
    );
}

/// Passes on a request whose cookie `session` names a login, with the header of that login. `/login/NAME` sets the cookie.
fn relay(mut client: TcpStream, node: SocketAddr, logins: &BTreeMap<&str, String>) -> io::Result<()> {
    let mut head = String::new();
    let mut reader = BufReader::new(&client);
    while reader.read_line(&mut head)? > 2 {}
    let value_of = |start: &str| head.lines().find_map(|line| line.strip_prefix(start)?.split(' ').next());

    let answer = if let Some(name) = value_of("GET /login/") {
        format!("302 Found\r\nLocation: /\r\nSet-Cookie: session={name}; Path=/")
    } else if let Some(header) = value_of("Cookie: session=").and_then(|name| logins.get(name)) {
        let mut node = TcpStream::connect(node)?;
        write!(node, "{}\r\n{header}\r\n", head.trim_end())?;
        let body_bytes = value_of("Content-Length: ").map_or(0, |length| length.parse().expect("a number"));
        io::copy(&mut reader.take(body_bytes), &mut node)?;
        return io::copy(&mut node, &mut client).map(drop);
    } else {
        "401 Unauthorized".into()
    };
    write!(client, "HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

/// Starts a proxy before node 1, and logs in there as `name` in a new browser.
fn log_in_at_proxy(cluster: &TestCluster, logins: BTreeMap<&'static str, String>, name: &str) -> Browser {
    let node = cluster.nodes.debug_address(1);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let proxy = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let logins = logins.clone();
            std::thread::spawn(move || relay(client, node, &logins));
        }
    });

    let mut browser = Browser::start(&[]);
    browser.open(&format!("http://{proxy}/login/{name}"));
    browser
}

#[test]
fn the_page_works_behind_a_login_proxy() {
    let cluster = start_default_cluster(1, &API);
    let mut browser = log_in_at_proxy(&cluster, [("ann", String::new())].into(), "ann");
    wait_for_text(&mut browser, "map-caption", "Node 1 leads");

    browser.eval("location.hash = '#keys/color'");
    browser.type_into("value", "blue");
    click(&mut browser, "save");
    wait_for_text(&mut browser, "outcome", "Saved");
    cluster.synod(["put", "size", "1"]).run().ok();
    browser.wait_for(&rows_are(&["color", "size"]));

    // When the login ends, a secret would not help.
    browser.eval("document.cookie = 'session=ended'");
    wait_for_text(&mut browser, "state-text", "login");
    browser.eval("location.hash = '#cluster'");
    wait_for_text(&mut browser, "gone", "login");
    assert_eq!(browser.eval("document.getElementById('door').hidden"), true);
}

#[test]
fn new_login_at_a_proxy_starts_the_page_afresh() {
    let company = Company::start();
    let logins = company.secrets.iter().map(|(name, secret)| (*name, format!("Authorization: Bearer {secret}\r\n")));
    let mut browser = log_in_at_proxy(&company.cluster, logins.collect(), "hr");
    browser.eval("location.hash = '#keys'");
    open_wages(&mut browser);

    // A login in another tab changes the cookie, and no request of this page is refused.
    browser.eval("document.cookie = 'session=shop'");
    browser.wait_for(&rows_are(&["chair"]));
    assert_eq!(browser.eval(HAS_WAGES), false);
}

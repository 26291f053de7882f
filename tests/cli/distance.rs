//! Every command of `synod` with its default timeouts, 300 ms away from nodes that stand together, over 6 Mbit/s.

use clap::CommandFactory;
use synod_cli::Cli;

/// The commands that talk to no cluster, or only to one that they start themselves.
const LOCAL: [&str; 14] = [
    "certs init",
    "certs node",
    "certs renew",
    "certs user",
    "check",
    "cluster",
    "completions",
    "inspect",
    "lesson",
    "man",
    "playground",
    "restore",
    "salvage",
    "sim",
];

/// A line for `sh` that must succeed, and a part of what it must print. `$N1` to `$N5` are the nodes' addresses.
type Case = (&'static str, &'static str);

/// These cases come first.
const FOUNDING: &[Case] = &[("synod init 1=$N1 2=$N2 3=$N3", ""), ("synod ready --all", "all members are ready")];

/// These lists run at the same time, and the cases of each in order.
const USES: [&[Case]; 8] = [
    &[
        ("synod put color blue", "OK"),
        ("synod get color", "blue"),
        ("synod cas color --old blue green", "OK"),
        ("synod expire color 1h", ""),
        ("synod ttl color", "59m"),
        ("synod stat color", "string"),
        ("synod history color", "green"),
        ("synod list col --values", "green"),
        ("synod del color", ""),
    ],
    &[
        ("synod incr count 41", "41"),
        ("echo 'incr count' | synod txn -", "42"),
        ("echo 'get count' | synod shell", "42"),
        ("synod undo $(synod put count 7 | cut -c4-) && synod get count", "42"),
        ("synod watch count --initial | head -n 1", "42"),
        (
            "id=$(synod debug 1 status | sed -n 's/^cluster_id //p'); synod settle $id-$(printf %032d 7)-1-ffff; test $? = 3",
            "never will",
        ),
        ("synod lock job -- echo locked", "locked"),
    ],
    &[
        ("synod lease grant 10m > lease", ""),
        ("synod put leased 1 && synod lease attach $(cat lease) leased", ""),
        ("synod lease keep-alive $(cat lease) --once", ""),
        ("synod lease show $(cat lease)", "10m"),
        ("synod lease keys $(cat lease)", "leased"),
        ("synod lease list", "10m"),
        ("synod lease revoke $(cat lease)", ""),
        ("synod lease run 5s -- sh -c 'sleep 6; echo renewed'", "renewed"),
    ],
    &[
        (r#"echo '{"key":"app/a","value":"imported"}' | synod import -"#, ""),
        ("mkdir app && echo synced > app/b && synod sync app app/ --yes", ""),
        ("synod export app/", "imported"),
        (
            r#"echo '{"key":"jobs","type":"list","elements":["mail"]}' | synod import - && synod get jobs --elements"#,
            "mail",
        ),
        ("synod du", "app/"),
        ("synod del --prefix app/ --yes", "2"),
    ],
    &[
        ("synod put saved 'in the backup'", "OK"),
        ("synod backup copy.snap && synod export --backup copy.snap saved", "in the backup"),
        (
            "synod archive log & for _ in $(seq 400); do test -f log/*/backup.snap && break; sleep 0.1; done; \
             synod put archived 'in the log'; kill $! && wait $! && synod history --archive log archived",
            "in the log",
        ),
    ],
    &[
        ("synod status", "leader"),
        ("synod ready --endpoints $N2", "node 2 is ready"),
        ("synod top --once", "leader"),
        ("synod verify", "3"),
        ("synod debug leader status", "role leader"),
    ],
    &[
        ("synod put traced 1 && synod trace traced", "ACCEPT"),
        ("synod put explained 1 && synod explain explained", "explained"),
        ("synod bundle report.json", "report.json"),
        // A slow disk or a busy machine is a finding too.
        ("synod doctor; test $? -le 1", "ok      all nodes answer"),
        ("synod finish-upgrade", ""),
    ],
    &[
        ("echo 'put scripted 1' | synod run -", "put"),
        ("synod settings set redis-flush=off", "to reverse this"),
        ("synod settings apply", "redis-flush=on"),
    ],
];

/// These cases come last, because they fill the link or move the leadership.
const DISTURBING: &[Case] = &[
    ("synod bench get --duration 2s", "get"),
    ("synod members leader 2", ""),
    ("synod members list --endpoints $N1 --output json", r#""leader":2"#),
    ("synod members prefer 1 2", ""),
    ("synod members add 4=$N4", ""),
    ("synod members replace 4 5=$N5", ""),
    ("synod members remove 5", ""),
    ("synod members cancel", ""),
];

/// These cases run with a node that has TLS and users, where a connection takes longer.
const WITH_TLS: &[Case] = &[
    ("synod ready --all --timeout 30s", "ready"),
    ("synod put color blue", "OK"),
    ("synod status", "leader"),
    ("synod user check users", "in force"),
    ("synod user add shop own=shop/", "added"),
    ("synod user set-rights shop read", "changed"),
    ("synod user add-secret shop", "added"),
    ("synod user drop-secret shop", "dropped"),
    ("synod user list", "shop"),
    ("synod user remove shop", "removed"),
    ("synod user apply users", "already"),
    ("synod backup copy.snap", "copy.snap"),
];

/// The names of the commands below this one that have no subcommands, such as `lease grant`.
fn leaves(command: &clap::Command) -> Vec<String> {
    let mut names = Vec::new();
    for child in command.get_subcommands() {
        let name = child.get_name();
        if child.has_subcommands() {
            names.extend(leaves(child).iter().map(|leaf| format!("{name} {leaf}")));
        } else {
            names.push(name.to_owned());
        }
    }
    names
}

#[test]
fn every_command_has_a_case() {
    let cases = [FOUNDING, &USES.concat(), DISTURBING, WITH_TLS].concat();
    let has_case = |name: &str| {
        cases.iter().any(|(line, _)| {
            format!("{};", line.replace(' ', ";")).contains(&format!("synod;{};", name.replace(' ', ";")))
        })
    };

    let mut without_case = leaves(&Cli::command());
    without_case.retain(|name| !has_case(name));
    without_case.sort();
    assert_eq!(without_case, LOCAL, "a command that talks to a cluster needs a case");
}

mod slow {
    use super::*;
    use crate::support::far_link::Link;
    use crate::support::ports::Ports;
    use crate::support::process::Process;
    use crate::support::run::{Run, synod, with_path};
    use crate::support::{LONG_ELECTION_TIMEOUT, SMALL, SYNODD, directory, now};
    use std::path::Path;
    use std::process::{Command, Stdio};
    use std::thread;
    use std::time::Duration;

    /// Runs the cases up to the first that fails, and returns its description.
    fn first_failure(cases: &[Case], directory: &Path, variables: &[(String, String)]) -> Option<String> {
        cases.iter().find_map(|(line, part)| {
            let began = now();
            let ran = with_path("sh").args(["-c", line]).current_dir(directory).envs(variables.to_vec()).run();
            println!("{:5.1} s  {line}", began.elapsed().as_secs_f64());
            let has_passed = ran.code == Some(0) && ran.text().contains(part);
            (!has_passed).then(|| format!("{line}: exit code {:?}, expected {part:?} in:\n{}", ran.code, ran.text()))
        })
    }

    fn far_link() -> Link {
        Link::new(Duration::from_millis(300), 6_000_000)
    }

    /// The node advertises the far end of the link, so that no leader hint or member list leads around it.
    fn start_node(directory: &Path, id: u16, [near, far]: [&str; 2], flags: &str) -> Process {
        let own = format!("--id {id} --data-dir {id} --listen {near} --advertise {far} --debug-listen off");
        let mut node = Command::new(SYNODD);
        node.args(own.split(' ')).args(flags.split(' ')).args(SMALL).args(LONG_ELECTION_TIMEOUT);
        node.arg("--exit-with-parent").stdin(Stdio::piped()).stderr(Stdio::null());
        Process::spawn(node.current_dir(directory))
    }

    #[test]
    #[ignore = "takes a minute"]
    fn every_command_works_from_far_away() {
        let directory = directory();
        let ports = Ports::reserve();
        let mut link = far_link();
        let addresses = Vec::from_iter((1..=5).map(|id| link.lead_to(&ports.address(id))));
        let endpoints = addresses[..3].join(",");

        let mut nodes = Vec::new();
        let mut variables = vec![("SYNOD_ENDPOINTS".to_owned(), endpoints.clone())];
        for (id, far) in (1..).zip(addresses) {
            nodes.push(start_node(directory.path(), id, [&ports.address(id), &far], &format!("--join {endpoints}")));
            variables.push((format!("N{id}"), far));
        }
        let run = |cases| first_failure(cases, directory.path(), &variables);

        assert_eq!(run(FOUNDING), None);
        let mut failures = thread::scope(|scope| {
            let threads = USES.map(|cases| scope.spawn(move || run(cases)));
            Vec::from_iter(threads.into_iter().filter_map(|thread| thread.join().expect("it does not panic")))
        });
        failures.extend(run(DISTURBING));
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }

    #[test]
    #[ignore = "takes 20 seconds"]
    fn commands_work_with_tls_from_far_away() {
        let directory = directory();
        let near = Ports::reserve();
        let mut link = far_link();
        let far = link.lead_to(&near.address(1));
        for line in [&format!("certs init certs --nodes 1={far}"), "user add admin admin --no-secret --users users"] {
            synod(line.split(' ')).current_dir(&directory).run().ok();
        }

        let tls = "--tls-ca certs/node-1/ca.crt --tls-cert certs/node-1/tls.crt --tls-key certs/node-1/tls.key";
        let flags = format!("--cluster 1={far} --users users {tls}");
        let _node = start_node(directory.path(), 1, [&near.address(1), &far], &flags);

        let variables = [
            ("SYNOD_ENDPOINTS", far.as_str()),
            ("SYNOD_TLS_CA", "certs/user-admin/ca.crt"),
            ("SYNOD_TLS_CERT", "certs/user-admin/tls.crt"),
            ("SYNOD_TLS_KEY", "certs/user-admin/tls.key"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(first_failure(WITH_TLS, directory.path(), &variables), None);
    }
}

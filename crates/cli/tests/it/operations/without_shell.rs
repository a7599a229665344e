//! A container has no shell, and must hold no file with an operator share. So the commands that run
//! beside a node print its start code, and take shares from the terminal.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Command, Stdio};

use conclave_prerequisites::has_programs;
use tempfile::NamedTempFile;

use super::backup::{backup, create};
use super::restore::with_shares;
use crate::harness::{Cluster, LONG, conclave, json, run, wait_for};

#[test]
fn the_start_code_is_printed_without_credentials() {
    let mut cluster = Cluster::start(1);
    let file = cluster.node("n1").start_code_file();
    let print = || {
        let mut command = conclave();
        command.env_clear().args(["node", "start-code", "--file"]).arg(&file);
        command
    };
    let old_line = run(&mut print());
    cluster.kill("n1");
    cluster.restart("n1");
    let line = run(&mut print());
    assert_ne!(line, old_line);
    assert_eq!(line, fs::read(&file).unwrap());

    let printed = json(print().args(["--output", "json"])).unwrap();
    assert_eq!(printed["name"], "n1");
    let mut unseal = cluster.cli();
    unseal.env("CONCLAVE_START_CODES", "/dev/null").args(["operator", "unseal", "--start-code"]);
    unseal.arg(format!("n1={}", printed["start_code"].as_str().unwrap()));
    let mut unseal = with_shares(&cluster, unseal);
    wait_for("the node to take the shares", LONG, || {
        unseal.output().unwrap().status.success().then_some(())
    });

    fs::write(&file, [&b"\xef\xbb\xbf"[..], line.trim_ascii_end(), &b"\r\n"[..]].concat()).unwrap();
    assert_eq!(run(&mut print()), line);
    fs::write(&file, "n1 private words").unwrap();
    let error = json(&mut print()).unwrap_err();
    assert!(error.contains("holds no start code") && !error.contains("private"), "{error}");
    fs::remove_file(&file).unwrap();
    assert!(json(&mut print()).unwrap_err().contains("has not started"));
}

#[test]
fn restore_recovery_and_promotion_prompt_for_shares() {
    if !has_programs(&["script"]) {
        return;
    }
    let [mut cluster, other] = [1, 1].map(Cluster::start);
    let dir = cluster.dir.path().join("backups");
    let key = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    create(cluster.cli(), &dir);
    for id in ["restored", "recovered"] {
        cluster.add_spare_node(id);
        cluster.kill(id);
    }
    cluster.kill("n1");
    let [one, two, three] = [1, 2, 3].map(|it| fs::read_to_string(cluster.share_file(it)).unwrap());
    let foreign = fs::read_to_string(other.share_file(2)).unwrap();

    let mut restore = backup(cluster.cli(), "restore", &dir);
    restore.arg("--yes").arg("--config").arg(&cluster.node("restored").config);
    let mut begin = cluster.cli();
    begin.args(["recover", "begin", "--yes", "--data-dir"]).arg(&cluster.node("n1").data_dir);
    begin.arg("--config").arg(&cluster.node("recovered").config);
    let mut promote = cluster.cli();
    promote.args(["standby", "promote", "--config"]).arg(&cluster.node("n1").config);
    for command in [&mut restore, &mut begin, &mut promote] {
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains("give --share-file"), "{error}");
    }

    let stopped = type_shares(&restore, &[&one, ""]).unwrap_err();
    assert!(stopped.contains("stopped after 1 shares"), "{stopped}");
    let tired = type_shares(&restore, &["word"; 6]).unwrap_err();
    assert_eq!(tired.matches("try again").count(), 5, "{tired}");
    let mistyped = two.replacen("share-1:", "share-1:A", 1);
    let shown = type_shares(&restore, &[&one, &mistyped, &one, &foreign, &two, &three]).unwrap();
    assert_eq!(shown.matches("try again").count(), 3, "{shown}");
    assert!(shown.contains("given already") && shown.contains("another domain"), "{shown}");
    assert!(!shown.contains(one.trim()), "the terminal shows a share");
    type_shares(&begin, &[&three, &one, &two]).unwrap();
    // The command has taken the shares, and read the disk.
    let no_standby = type_shares(&promote, &[&one, &two, &three]).unwrap_err();
    assert!(no_standby.contains("3 of 3 shares") && no_standby.contains("goal"), "{no_standby}");

    for id in ["restored", "recovered"] {
        cluster.restart(id);
        for command in ["status", "doctor"] {
            let shown = wait_for("the advice to finish the recovery", LONG, || {
                let output = cluster.cli_at(id).arg(command).output().unwrap();
                let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
                shown.contains("run `conclave recover finish").then_some(shown)
            });
            assert!(!shown.contains("operator unseal"), "{shown}");
        }
        let mut unseal = cluster.cli_at(id);
        unseal.args(["operator", "unseal"]);
        let refused = json(&mut with_shares(&cluster, unseal)).unwrap_err();
        assert!(refused.contains("`conclave recover finish`"), "{refused}");

        let mut finish = cluster.cli_at(id);
        finish.args(["recover", "finish"]);
        type_shares(&with_variables(&finish), &[&two, &three, &one]).unwrap();
        let mut prove = cluster.cli_at(id);
        prove.args(["operator", "prove"]);
        type_shares(&with_variables(&prove), &[&two]).unwrap();
        run(cluster.cli_at(id).args(["key", "describe", key["arn"].as_str().unwrap()]));
        cluster.kill(id);
    }
}

/// The same command with its variables as arguments, which [`type_shares`] passes on.
fn with_variables(command: &Command) -> Command {
    let mut wrapped = Command::new("env");
    for (name, value) in command.get_envs() {
        wrapped.args(value.map(|value| format!("{}={}", name.display(), value.display())));
    }
    wrapped.arg(command.get_program()).args(command.get_args());
    wrapped
}

/// A terminal from `script`, which ends with the test.
struct Terminal(Child);

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs `command` in a terminal, and types a line at each prompt. Returns the text on the screen.
fn type_shares(command: &Command, lines: &[&str]) -> Result<String, String> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<_> = words.map(|word| format!("'{}'", word.to_str().unwrap())).collect();
    let screen_file = NamedTempFile::new().unwrap();
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--echo", "always", "/dev/null", "--command"]);
    script.arg(format!("tty; exec {}", words.join(" "))).env("SHELL", "/bin/sh");
    script.stdin(Stdio::piped()).stdout(File::create(screen_file.path()).unwrap());
    let mut terminal = Terminal(script.spawn().unwrap());
    let screen = || String::from_utf8_lossy(&fs::read(screen_file.path()).unwrap()).into_owned();
    for (number, line) in lines.iter().enumerate() {
        wait_for("a prompt without echo", LONG, || {
            let text = screen();
            text.matches("(not shown)").nth(number)?;
            let device = text.lines().next()?.trim();
            let modes = String::from_utf8(run(Command::new("stty").args(["-aF", device]))).unwrap();
            modes.split_whitespace().any(|mode| mode == "-echo").then_some(())
        });
        writeln!(terminal.0.stdin.as_mut().unwrap(), "{}", line.trim()).unwrap();
    }
    let status = wait_for("the command to end", LONG, || terminal.0.try_wait().unwrap());
    if status.success() { Ok(screen()) } else { Err(screen()) }
}

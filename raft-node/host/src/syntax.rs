//! Checks the syntax of shell and Python scripts without running them.

use std::process::Stdio;
use std::time::Duration;

use futures::future::join;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use crate::script::PATH;

/// A shell reads what fits a module within milliseconds.
const LIMIT: Duration = Duration::from_secs(5);
/// Ends of a script that are tried.
const ENDS: usize = 8;
/// As which file the shell gets the script: with a name it also tells the line.
const NAME: &str = "/dev/stdin";
/// Compiles a script without running it. `py_compile` would also write a file.
const PYTHON: &str = r#"
import io, sys, tokenize
script = sys.stdin.buffer.read()
try:
    script.decode(tokenize.detect_encoding(io.BytesIO(script).readline)[0])
    compile(script, "script", "exec")
except (SyntaxError, ValueError) as e:
    line = getattr(e, "lineno", 0) or script.count(b"\n", 0, getattr(e, "start", 0)) + 1
    sys.exit("/dev/stdin: %s: %s" % (line, getattr(e, "msg", e)))
"#;

/// What a shell does not understand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// Where it noticed that, from 1.
    pub line: Option<u32>,
    /// In its words.
    pub text: String,
}

/// Whether the first line of a script names Python; `words` are those behind its `#!`.
#[must_use]
pub fn is_python(words: &[&str]) -> bool {
    words.iter().any(|word| word.rsplit('/').next().is_some_and(|name| name.starts_with("python")))
}

/// The first mistake in `script`; `shell` are the words behind its `#!`. `None` also where that shell cannot be asked here,
/// and where it never comes to the mistake: it ends before, or another program reads on, as behind `exec python3 "$0"`.
pub async fn mistake(shell: &[&str], script: &[u8]) -> Option<Mistake> {
    let found = ask(shell, script).await?;
    if is_python(shell) {
        // It reads all of a script before it runs any of it.
        return Some(found);
    }
    let before = found.line.and_then(|line| usize::try_from(line).ok()).unwrap_or(usize::MAX);
    let lines = script.split_inclusive(|byte| *byte == b'\n').take(before);
    let ends = lines.scan(0, |end, line| {
        *end += line.len();
        Some((*end, String::from_utf8_lossy(line)))
    });
    let is_end = |line: &str| line.starts_with("exit") || (line.contains("exec") && line.contains("$0"));
    for (end, _) in ends.filter(|(_, line)| is_end(line)).take(ENDS) {
        // An end that is itself a part of what is wrong is none.
        ask(shell, &script[..end]).await?;
    }
    Some(found)
}

async fn ask(shell: &[&str], script: &[u8]) -> Option<Mistake> {
    let (program, arguments) = shell.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments.iter().filter(|word| !["-", "--"].contains(word)));
    if shell.iter().any(|word| word.ends_with("bash")) {
        // A script may switch this on, which `-n` does not do.
        command.args(["-O", "extglob"]);
    }
    command
        .args(if is_python(shell) { ["-c", PYTHON] } else { ["-n", NAME] })
        .env_clear()
        .env("PATH", PATH)
        .env("LC_ALL", "C");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().ok()?;
    let mut input = child.stdin.take()?;
    let write = async move {
        // It may have seen enough.
        let _ = input.write_all(script).await;
    };
    let ((), output) = timeout(LIMIT, join(write, child.wait_with_output())).await.ok()?;
    let output = output.ok()?;
    let said = String::from_utf8_lossy(&output.stderr);
    // Without a shell `env` says something else.
    let said: Vec<&str> = said.lines().filter_map(|line| Some(line.split_once(NAME)?.1)).collect();
    // An unterminated here-document swallows the rest of the script: what bash misses after it is not the cause.
    let cause = said.iter().find(|line| line.contains("warning: here-document"));
    let cause = cause.or_else(|| said.iter().find(|line| !line.contains("warning: ")));
    if output.status.success() { None } else { cause.map(|line| read(line)) }
}

/// `: line 5: syntax error …`, `: 5: Syntax error: …`, `: syntax error at line 5: …`, `[5]: syntax error …`
fn read(said: &str) -> Mistake {
    let digits = said.split(|c: char| !c.is_ascii_digit()).find(|part| !part.is_empty());
    let line = digits.and_then(|digits| digits.parse().ok());
    let text = digits.and_then(|digits| said.split_once(digits)).map_or(said, |(_, text)| text);
    Mistake { line, text: text.trim_start_matches([':', ']', ' ']).to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn found(shell: &[&str], script: &str) -> Option<(u32, String)> {
        mistake(shell, script.as_bytes()).await.map(|found| (found.line.unwrap(), found.text))
    }

    #[tokio::test]
    async fn a_script_is_read_by_its_own_shell_and_not_run() {
        let array = "set -e\nall=(1 2)\ntouch /proc/no\nexit 3\n";
        assert_eq!(found(&["/bin/bash"], array).await, None);
        let (line, text) = found(&["/bin/sh", "-e"], array).await.unwrap();
        assert!(line == 2 && text.contains("\"(\" unexpected"), "{text}");
        let (line, text) =
            found(&["/usr/bin/env", "bash"], "if true; then\n  echo\n\nfi\nfi\n").await.unwrap();
        assert!(line == 5 && text.contains("near unexpected token `fi'"), "{text}");
        assert_eq!(found(&["/bin/bash"], "shopt -s extglob\nls !(a)\n").await, None);
        let python =
            "\'\'\'exec\' /usr/bin/python3 \"$0\" \"$@\"\n\' \'\'\'\nimport os\nprint(os.getpid())\n";
        assert_eq!(found(&["/bin/sh"], python).await, None);
        assert_eq!(found(&["/bin/sh"], "sed 1,2d \"$0\"\nexit 0\nan archive (\n").await, None);
        let (line, text) = found(&["/bin/sh"], "if true; then\n  echo\nexit 0\n").await.unwrap();
        assert!(line == 4 && text.contains("end of file"), "{line}: {text}");
        // A space after the delimiter.
        let (_, text) = found(&["/bin/bash"], "if true; then\ncat <<END\ntext\nEND \nfi\n").await.unwrap();
        assert!(text.contains("here-document at line 2") && text.contains("wanted `END'"), "{text}");
        assert_eq!(found(&["/bin/no-shell"], "fi\n").await, None);
        assert_eq!(found(&["/usr/bin/env", "no-bash"], "fi\n").await, None);
    }

    #[tokio::test]
    async fn python_reads_its_scripts_itself() {
        for python in [["/usr/bin/env", "python3"].as_slice(), &["/usr/bin/python3", "-u"]] {
            assert_eq!(found(python, "import os\nos.abort()\n").await, None);
            let (line, text) = found(python, "import os\n\nif os:\nexit 0\n").await.unwrap();
            assert!(line == 4 && text.contains("indented block"), "{line}: {text}");
        }
        let latin1 = mistake(&["/usr/bin/python3"], b"import os\n\n# Ger\xe4t\n").await.unwrap();
        assert!(latin1.line == Some(3) && latin1.text.contains("can't decode byte 0xe4"), "{latin1:?}");
    }

    #[test]
    fn each_shell_has_its_own_words() {
        let found = |said| read(said).text;
        assert_eq!(found("[5]: syntax error: 'fi' unexpected"), "syntax error: 'fi' unexpected");
        assert_eq!(found(": syntax error at line 5: `fi' unexpected"), "`fi' unexpected");
        assert_eq!(read(": out of memory"), Mistake { line: None, text: "out of memory".into() });
    }
}

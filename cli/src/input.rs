//! Reads passwords and tokens from the standard input, because every user of a machine can see the arguments of a process.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use nix::sys::termios::SpecialCharacterIndices::{VEOL, VINTR};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::error::Problem;
use crate::exit::Exit;

/// The longest line of a Linux terminal, in bytes.
const LINE_MAX: usize = 4096;

/// A new password: typed twice in a terminal, otherwise the first line of the standard input.
///
/// # Errors
/// `usage`: there is none, or the two differ.
pub fn new_password(user: &str) -> Result<String, Problem> {
    let refused = |fact: &str| usage(fact, "farmctl user password --help");
    let line = if io::stdin().is_terminal() {
        let ask = |prompt: &str| ask_hidden(prompt).map_err(|error| refused(&error.to_string()));
        let first = ask(&format!("New password for {user}: "))?;
        if ask("Repeat the password: ")? != first {
            return Err(refused("the two passwords differ"));
        }
        first
    } else {
        let mut line = Vec::new();
        piped().read_until(b'\n', &mut line).map_err(|error| refused(&error.to_string()))?;
        line
    };
    password_in(&line).map(str::to_owned).map_err(refused)
}

/// The value of `--token`, or the standard input if it is `-`.
///
/// # Errors
/// `usage`: it is empty, which farmd would take for a join without an invitation.
pub fn join_token(argument: &str) -> Result<String, Problem> {
    let refused = |fact: &str| usage(fact, "farmctl node invite");
    let bytes = match argument {
        "-" if io::stdin().is_terminal() => ask_hidden("Token: "),
        "-" => piped().bytes().collect(),
        token => Ok(token.into()),
    };
    let text = ascii(&bytes.map_err(|error| refused(&error.to_string()))?);
    // The input may be the whole line of `node invite`.
    match text.rsplit("--token").next().unwrap_or_default().trim() {
        "" => Err(refused("the token is empty")),
        token => Ok(token.into()),
    }
}

/// Asks for confirmation on the terminal. Without a terminal, the answer is no.
#[must_use]
pub fn confirm() -> bool {
    let mut line = String::new();
    io::stdin().is_terminal()
        && write!(io::stderr(), "Type yes to continue: ")
            .and_then(|()| io::stdin().read_line(&mut line))
            .is_ok()
        && line.trim().eq_ignore_ascii_case("yes")
}

/// ASCII text that an editor may have saved with a byte-order mark, or in UTF-16.
#[must_use]
pub fn ascii(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| byte.is_ascii() && **byte != 0).map(|&byte| char::from(byte)).collect()
}

fn usage(fact: &str, cure: &str) -> Problem {
    Problem::new(Exit::Usage, "usage", format!("{fact}; nothing was changed"), cure)
}

fn piped() -> impl BufRead {
    io::stdin().lock().take(LINE_MAX as u64)
}

/// Blanks belong to the password. Other encodings are refused, because a browser would send other bytes.
fn password_in(line: &[u8]) -> Result<&str, &'static str> {
    let text = str::from_utf8(line).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("the password is not text in UTF-8")?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err("the password is empty: type it in a terminal, or write it to the standard input"),
        password => Ok(password),
    }
}

/// Reads one line from the terminal without echo.
fn ask_hidden(prompt: &str) -> io::Result<Vec<u8>> {
    let (mut terminal, mut screen) = (io::stdin(), io::stderr());
    let usual = tcgetattr(&terminal)?;
    let mut hidden = usual.clone();
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    hidden.local_flags.insert(LocalFlags::ICANON);
    hidden.control_chars[VEOL as usize] = usual.control_chars[VINTR as usize];
    tcsetattr(&terminal, SetArg::TCSANOW, &hidden)?;
    let mut line = vec![0; LINE_MAX];
    let read = write!(screen, "{prompt}").and_then(|()| terminal.read(&mut line));
    tcsetattr(&terminal, SetArg::TCSANOW, &usual)?;
    writeln!(screen)?;
    line.truncate(read?);
    if line.ends_with(b"\n") { Ok(line) } else { Err(io::Error::other("no answer")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_keeps_everything_but_the_line_end() {
        for line in [" Größe \"9\" ", " Größe \"9\" \n", "\u{feff} Größe \"9\" \r\n"] {
            assert_eq!(password_in(line.as_bytes()), Ok(" Größe \"9\" "));
        }
        for line in [&b""[..], b"\r\n", b"Gr\xf6\xdfe", b"a\0b\0"] {
            assert!(password_in(line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn a_token_may_come_with_its_command_but_not_be_empty() {
        assert_eq!(join_token("farmctl node join 192.0.2.11 --token abc\r\n").unwrap(), "abc");
        assert_eq!(join_token(" ").unwrap_err().exit, Exit::Usage);
    }
}

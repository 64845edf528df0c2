//! `farmctl notify …`

use std::fmt::Write;

use clap::{Args, Subcommand};
use farm_proto::v1;

use super::done;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::Error;
use crate::exit::Exit;
use crate::global::Global;
use crate::input::new_password;
use crate::output::Output;
use crate::values::port;

/// Manage notifications.
#[derive(Debug, Subcommand)]
pub enum Notify {
    /// Set up notifications for the whole farm: by mail, to a program, or both. It replaces the earlier settings
    ///
    /// Example: farmctl notify set --smtp mail.example.org --from farm@example.org --to operations@example.org
    Set(Box<Settings>),
    /// Show the notifications of the whole farm
    Show,
    /// Remove the notifications of the whole farm. Those in farmd.toml stay
    Off,
    /// Send a test notification from this node, through every channel of the farm and of its farmd.toml
    Test,
}

/// Arguments of `farmctl notify set`.
#[derive(Debug, Args)]
pub struct Settings {
    /// The mail server
    #[arg(long, value_name = "HOST", requires_all = ["from", "to"], required_unless_present = "program")]
    smtp: Option<String>,
    /// Its port [default: 587 with starttls, 465 with tls, 25 with none]
    #[arg(long, value_parser = port, requires = "smtp")]
    port: Option<u16>,
    /// The encryption [default: starttls]
    #[arg(long, value_parser = ["starttls", "tls", "none"], requires = "smtp")]
    tls: Option<String>,
    /// Log in as this user. Asks for the password, or reads it from the standard input
    #[arg(long, value_name = "NAME", requires = "smtp")]
    user: Option<String>,
    /// Keep the stored password instead
    #[arg(long, requires = "user")]
    keep_password: bool,
    /// The name with which the servers greet the mail server [default: their full host name]
    #[arg(long, value_name = "NAME", requires = "smtp")]
    helo_name: Option<String>,
    /// The sender
    #[arg(long, value_name = "ADDRESS", requires = "smtp")]
    from: Option<String>,
    /// A recipient; may be repeated
    #[arg(long, value_name = "ADDRESS", requires = "smtp")]
    to: Vec<String>,
    /// Problems that end sooner are not reported [default: 5s]
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// The shortest time between two messages [default: 1m]
    #[arg(long, value_name = "TIME")]
    pause: Option<String>,
    /// Also report what ends automatically, or was requested
    #[arg(long)]
    yellow: bool,
    /// A program on every server, with its arguments. It gets the message on its standard input
    #[arg(last = true)]
    program: Vec<String>,
}

pub(crate) async fn run(notify: &Notify, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    match notify {
        Notify::Set(settings) => {
            let said = "the notifications of the farm are set; try them with farmctl notify test";
            set(request(settings)?, said, global, out).await
        }
        Notify::Off => {
            set(v1::NotifySetRequest::default(), "the notifications of the farm are off", global, out).await
        }
        Notify::Show => {
            let daemon = Daemon::connect(global).await?;
            let answer =
                daemon.call(ORDINARY, async |mut c| c.notify_show(v1::NotifyShowRequest {}).await).await?;
            out.show(&answer, || shown(&answer)).map(|()| Exit::Done)
        }
        Notify::Test => test(global, out).await,
    }
}

fn request(given: &Settings) -> Result<v1::NotifySetRequest, Error> {
    let text = |option: &Option<String>| option.clone().unwrap_or_default();
    let asked = given.user.as_deref().filter(|_| !given.keep_password);
    let settings = v1::NotifySettings {
        server: text(&given.smtp),
        port: given.port.unwrap_or_default().into(),
        tls: text(&given.tls),
        user: text(&given.user),
        helo_name: text(&given.helo_name),
        from: text(&given.from),
        to: given.to.clone(),
        command: given.program.clone(),
        after: text(&given.after),
        pause: text(&given.pause),
        yellow: given.yellow,
    };
    Ok(v1::NotifySetRequest {
        settings: Some(settings),
        password: asked.map(new_password).transpose()?.unwrap_or_default(),
    })
}

async fn set(
    request: v1::NotifySetRequest,
    said: &str,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect_privately(global).await?;
    let answer = daemon.call(ORDINARY, async |mut c| c.notify_set(request).await).await?;
    done(out, &answer, said)
}

fn shown(answer: &v1::NotifyShowResponse) -> String {
    let own =
        if answer.configured { "This node also sends to the channels in its farmd.toml.\n" } else { "" };
    let Some(settings) = &answer.settings else {
        return format!("The farm has no notifications.\n{own}  next: farmctl notify set --help\n");
    };
    let lines = [
        ("smtp", settings.server.clone()),
        ("port", if settings.port == 0 { String::new() } else { settings.port.to_string() }),
        ("tls", settings.tls.clone()),
        ("user", settings.user.clone()),
        ("helo-name", settings.helo_name.clone()),
        ("from", settings.from.clone()),
        ("to", settings.to.join(", ")),
        ("program", settings.command.join(" ")),
        ("after", settings.after.clone()),
        ("pause", settings.pause.clone()),
        ("yellow", if settings.yellow { "yes" } else { "no" }.into()),
    ];
    let mut text = String::new();
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(text, "{name:<10} {}", value.replace(char::is_control, " "));
    }
    text + own
}

async fn test(global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::NotifyTestRequest {};
    let answer = daemon.call(LONG, async |mut c| c.notify_test(request).await).await?;
    let line = |way: &v1::NotifyWay| match way.failed.as_str() {
        "" => format!("{}: sent\n", way.way),
        failed => format!("{}: {failed}\n", way.way),
    };
    out.show(&answer, || match answer.ways.as_slice() {
        [] => "no notifications are configured: set them up with farmctl notify set\n".into(),
        ways => ways.iter().map(line).collect(),
    })?;
    let works = !answer.ways.is_empty() && answer.ways.iter().all(|way| way.failed.is_empty());
    Ok(if works { Exit::Done } else { Exit::Failed })
}

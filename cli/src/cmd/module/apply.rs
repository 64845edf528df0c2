//! `farmctl module apply | rollback | history | new | export`.

use std::path::Path;

use farm_proto::v1;

use super::directory;
use crate::client::{Daemon, LONG, ORDINARY};
use crate::error::{Error, Problem};
use crate::exit::Exit;
use crate::global::Global;
use crate::output::Output;
use crate::render;
use crate::values::module_name;

pub(super) async fn apply(
    at: &Path,
    name: Option<String>,
    dry_run: bool,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let (module, directory::Content { files, ignored, .. }) = read_named(at, name)?;
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleApplyRequest { module: module.clone(), files, dry_run, expected_revision: None };
    let answer = daemon.call(LONG, async |mut c| c.module_apply(request).await).await?;
    let note = match &ignored[..] {
        [] => String::new(),
        ignored => format!("ignored: {}\n", ignored.join(", ")),
    };
    applied(&module, &answer, dry_run, &note, out)
}

/// The name and the files of the module in a directory.
pub(super) fn read_named(at: &Path, name: Option<String>) -> Result<(String, directory::Content), Problem> {
    // The path of module.toml stands for its directory.
    let file = at.canonicalize().ok().filter(|at| at.is_file() && at.ends_with("module.toml"));
    let at = file.as_deref().and_then(Path::parent).unwrap_or(at);
    let content = directory::read(at)?;
    let module = match name {
        Some(name) => name,
        None => named_like(at)?,
    };
    Ok((module, content))
}

/// The module name of a directory. If its name is not valid for a module, `--name` is needed.
fn named_like(at: &Path) -> Result<String, Problem> {
    let refused =
        |fact: String| Problem::new(Exit::Usage, "usage", fact, "farmctl module apply DIR --name MODULE");
    let whole = at.canonicalize().map_err(|e| refused(format!("{}: {e}", at.display())))?;
    let name = whole.file_name().unwrap_or_default().to_string_lossy().into_owned();
    module_name(&name).map_err(|why| refused(format!("the name of the directory cannot be used: {why}")))
}

pub(super) async fn rollback(
    request: v1::ModuleRollbackRequest,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let (module, dry_run, rolling) = (request.module.clone(), request.dry_run, request.if_rolling_possible);
    let answer = daemon.call(ORDINARY, async |mut c| c.module_rollback(request).await).await?;
    if !rolling || !answer.findings.is_empty() {
        return applied(&module, &answer, dry_run, "", out);
    }
    if !out.json {
        out.text(&render::applied(&module, &answer, false))?;
    }
    super::rolling::roll(&daemon, &module, global, out).await
}

pub(super) async fn history(module: String, global: &Global, out: &mut Output<'_>) -> Result<Exit, Error> {
    let (daemon, request) = (Daemon::connect(global).await?, v1::ModuleHistoryRequest { module });
    let answer = daemon.call(ORDINARY, async |mut c| c.module_history(request).await).await?;
    out.show(&answer, || render::history(&answer))?;
    Ok(Exit::Done)
}

fn applied(
    module: &str,
    answer: &v1::ModuleApplyResponse,
    dry_run: bool,
    note: &str,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let shown = || format!("{note}{}", render::applied(module, answer, dry_run));
    out.show(answer, shown)?;
    Ok(if answer.findings.is_empty() { Exit::Done } else { Exit::Refused })
}

pub(super) async fn new(
    name: String,
    template: String,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleTemplateRequest { template };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_template(request).await).await?;
    directory::write(Path::new(&name), &answer.files)?;
    let answer = v1::ModuleFiles { module: name.clone(), ..answer };
    let said = format!("created {name}/; edit {name}/module.toml, then run: farmctl module apply {name}\n");
    out.show(&answer, || said)?;
    Ok(Exit::Done)
}

pub(super) async fn export(
    module: String,
    at: &Path,
    revision: u64,
    global: &Global,
    out: &mut Output<'_>,
) -> Result<Exit, Error> {
    let daemon = Daemon::connect(global).await?;
    let request = v1::ModuleExportRequest { module: module.clone(), revision };
    let answer = daemon.call(ORDINARY, async |mut c| c.module_export(request).await).await?;
    directory::write(at, &answer.files)?;
    let said = format!("wrote revision {} of {module} to {}\n", answer.revision, at.display());
    out.show(&answer, || said)?;
    Ok(Exit::Done)
}

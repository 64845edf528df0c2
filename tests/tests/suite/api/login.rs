//! The forms without JavaScript, the cookie, and what other sites can do with it.

use anyhow::{Context, Result, ensure};
use farm_tests::farm::Farm;
use farm_tests::web::{Caller, HTTP_PORT};
use serde_json::{Value, json};

use super::{ONE, PASSWORD, with_role};

/// [`PASSWORD`], as a form sends it.
const ENCODED: &str = "correct+horse+%26+b%C3%A4ttery";
const FOREIGN: &str = "other.test:9010";

fn own_origin() -> String {
    format!("https://{}:{HTTP_PORT}", ONE.address())
}

#[test]
fn a_login_works_only_from_the_farms_own_pages() -> Result<()> {
    let farm = Farm::of("api-login", 1, |spec| spec)?;
    let visitor = Caller::new(&farm, ONE)?;
    ensure!(visitor.plain().send("GET", "/", b"")?.header("location") == "/login");
    ensure!(visitor.plain().send("GET", "/login", b"")?.header("location") == own_origin() + "/login");
    create_first_user(&farm, &visitor)?;
    submit_login_form(&visitor)?;
    let user = visitor.log_in("anne", PASSWORD)?;
    refuse_other_sites(&visitor, &user)?;
    with_role(&farm, "monitor")?.with_header("Host", FOREIGN).get("/farm")?;
    change_password_and_log_out(&visitor, &user.with_header("Origin", &own_origin()))?;

    farm.open_access()?;
    for path in ["/", "/api/status", "/metrics", "/healthz"] {
        for caller in [&user, &visitor.plain().with_header("Host", FOREIGN)] {
            let reply = caller.send("GET", path, b"")?;
            ensure!(reply.status == 200, "an open farm accepts any name and an old cookie: {reply}");
        }
    }
    Ok(())
}

fn create_first_user(farm: &Farm, visitor: &Caller) -> Result<()> {
    ensure!(visitor.send("GET", "/login", b"")?.text().contains("href=\"/setup\""));
    let link: Value = farm.farmctl_json(ONE, &["access", "setup-link"])?;
    let code = link["code"].as_str().context("a set-up code")?;
    let submit = |code: &str, repeated: &str| {
        visitor.send(
            "POST",
            "/setup",
            format!("code={code}&name=anne&password={ENCODED}&repeated={repeated}").as_bytes(),
        )
    };
    ensure!(submit("wrong", ENCODED)?.status == 401);
    let page = submit(code, "mistyped")?.text();
    ensure!(page.contains("passwords differ") && page.contains(code) && !page.contains("horse"), "{page}");
    let created = submit(code, ENCODED)?;
    ensure!(visitor.with_cookie_of(&created).get("/login")?["role"] == "admin", "{created}");
    ensure!(visitor.send("GET", "/setup", b"")?.header("location") == "/login");
    let second = json!({ "code": code, "name": "bert", "password": PASSWORD });
    visitor.api("POST", "/setup", &second)?.problem(409, "setup_done")
}

fn submit_login_form(visitor: &Caller) -> Result<()> {
    let failed = visitor.send("POST", "/login", b"name=%22%3E%3Cscript%3E&password=wrong")?;
    ensure!(failed.status == 401 && failed.text().contains("value=\"&quot;&gt;&lt;script&gt;\""), "{failed}");
    ensure!(!failed.text().contains("<script"), "{failed}");
    ensure!(failed.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
    let form = format!("name=Anne+&password={ENCODED}");
    for caller in [visitor.plain(), visitor.with_header("Origin", "https://other.test")] {
        let refused = caller.send("POST", "/login", form.as_bytes())?;
        ensure!(refused.status == 403 && refused.header("set-cookie").is_empty(), "{refused}");
    }
    let reply = visitor.send("POST", "/login", form.as_bytes())?;
    ensure!(
        reply.header("set-cookie").ends_with("Max-Age=28800; Path=/; HttpOnly; Secure; SameSite=Lax"),
        "{reply}"
    );
    let user = visitor.with_cookie_of(&reply);
    ensure!(user.send("POST", "/logout", b"")?.status == 403);
    ensure!(user.send("GET", "/", b"")?.text().contains("anne (admin)"));
    let out = user.with_header("Origin", &own_origin()).send("POST", "/logout", b"")?;
    ensure!(out.status == 303 && out.header("set-cookie").contains("Max-Age=0"), "{out}");
    ensure!(user.send("GET", "/login", b"")?.text().contains("Your login has ended"));
    Ok(())
}

fn refuse_other_sites(visitor: &Caller, user: &Caller) -> Result<()> {
    let rename = |caller: &Caller| caller.api("PATCH", "/farm", &json!({ "name": "renamed" }));
    let own = own_origin();
    rename(user)?.problem(403, "wrong_origin")?;
    for origin in ["null", "https://other.test", &own.replace("9010", "8443"), &own.replace("https", "http")]
    {
        rename(&user.with_header("Origin", origin))?.problem(403, "wrong_origin")?;
    }
    rename(&user.with_header("Sec-Fetch-Site", "same-site"))?.problem(403, "wrong_origin")?;
    let page = user.with_header("Origin", &own);
    page.send("PATCH", "/api/v1/farm", br#"{"name":"renamed"}"#)?.problem(415, "bad_request")?;
    let login = json!({ "name": "anne", "password": PASSWORD });
    for caller in [visitor, &visitor.with_token("invented")] {
        caller.with_header("Host", FOREIGN).api("POST", "/login", &login)?.problem(421, "wrong_host")?;
    }
    user.with_header("Host", FOREIGN).send("GET", "/api/status", b"")?.problem(401, "login_required")?;
    ensure!(user.get("/farm")?["name"] != "renamed");
    let renewed = visitor.with_cookie_of(&rename(&page)?);
    ensure!(renewed.get("/farm")?["name"] == "renamed");
    Ok(())
}

fn change_password_and_log_out(visitor: &Caller, page: &Caller) -> Result<()> {
    let identity = page.api("POST", "/login/renewal", &Value::Null)?.json(200)?;
    ensure!(identity["name"] == "anne" && identity.get("cookie").is_none(), "{identity}");
    let changed =
        page.api("PUT", "/login/password", &json!({ "current": PASSWORD, "password": "another long one" }))?;
    page.api("GET", "/farm", &Value::Null)?.problem(401, "login_expired")?;
    let page = visitor.with_cookie_of(&changed).with_header("Origin", &own_origin());
    page.api("DELETE", "/login", &Value::Null)?.json(200)?;
    page.api("GET", "/farm", &Value::Null)?.problem(401, "login_expired")
}

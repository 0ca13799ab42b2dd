//! Next.js's cache follows the commands, although their log time is earlier than their effect.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::threads::join;

use super::session::{Session, until};
use super::{programs, run, send};

const LAYOUT: &str = "export default ({ children }) => <html><body>{children}</body></html>;";
const PAGE: &str = "export default () => <p>{`items:${(globalThis.items ?? []).join('+')}.`}</p>;";
/// Each write takes longer than a read's clock can lag. Its short waits leave its own clock at the log time.
const ROUTE: &str = "
import { revalidatePath } from 'next/cache';
export async function POST(request) {
  const item = await request.text();
  for (let step = 0; step < 8; step++) await new Promise((resolve) => setTimeout(resolve, 200));
  (globalThis.items ??= []).push(item);
  revalidatePath('/');
  return new Response('added');
}";
/// The copies share the build, so each must keep its cache in memory.
const CONFIGURATION: &str = "module.exports = { experimental: { isrFlushToDisk: false } };";

#[test]
#[ignore = "needs Next.js: cargo verify --full"]
fn a_page_that_is_viewed_between_two_slow_queued_writes_ends_up_with_both() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let project = directory.path();
    std::os::unix::fs::symlink(
        Parts::locate()?.ensure_next_js(&Progress::new())?,
        project.join("node_modules"),
    )?;
    fs::create_dir_all(project.join("app/items"))?;
    for (name, source) in [
        ("app/layout.js", LAYOUT),
        ("app/page.js", PAGE),
        ("app/items/route.js", ROUTE),
        ("next.config.js", CONFIGURATION),
        ("package.json", "{}"),
    ] {
        fs::write(project.join(name), source)?;
    }
    let next = "node_modules/next/dist/bin/next";
    let mut build = Command::new("node");
    run(build.args([next, "build", "--webpack"]).env("NEXT_TELEMETRY_DISABLED", "1").current_dir(project))?;
    let mut dev = Command::new(programs()?.join("decree"));
    dev.args(["dev", "--listen=0", "--agents=1", "--", "node", next, "start", "--hostname=127.0.0.1"])
        .env("NEXT_TELEMETRY_DISABLED", "1");
    let session = Session::of_command(dev.current_dir(project), &project.join(".decree"), true)?.ready()?;

    let url = &session.url;
    let page = || Ok::<_, anyhow::Error>(send(url, "GET", "/", &[], "")?.body);
    ensure!(page()?.contains("items:."));
    std::thread::scope(|scope| {
        let writes = [(); 2].map(|()| scope.spawn(|| send(url, "POST", "/items", &[], "x")));
        until("the page with one item", || Ok(page()?.contains("items:x.").then_some(())))?;
        writes.into_iter().try_for_each(|write| join(write)?.map(drop))
    })?;
    let page = page()?;
    ensure!(page.contains("items:x+x."), "{page}");
    Ok(())
}

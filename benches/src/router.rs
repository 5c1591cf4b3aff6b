//! `router`: the CPU time and the memory of `mezzo router`, compared with nginx and Traefik on the
//! same backend.
//!
//! - `servers`: starts the proxies and the backend.
//! - `load`: sends requests, and measures their cost.

mod load;
mod servers;

use anyhow::Result;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::load::{IDLE_CONNECTIONS, Scheme, idle_kib, requests_per_cpu_second};
use self::servers::{Server, Servers};
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, Samples};
use crate::rivals;

const MANY_ROUTES: usize = 10_000;

/// Installs the rivals if necessary, and measures all proxies.
///
/// # Errors
/// A server cannot be installed or started, or a request fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (_, open_files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files_max, open_files_max)?;

    let mut servers = Servers::new(rivals::install()?.join("proxies"))?;
    let rows = rivals::network::isolated(|| {
        let _backend = servers.start_backend()?;
        let mut rows = measure_cpu(&mut servers, sizes.batches)?;
        rows.push(measure_memory(&mut servers, "router/idle-http", Scheme::Http)?);
        rows.push(measure_memory(&mut servers, "router/idle-https", Scheme::Https)?);
        Ok(rows)
    });

    for row in rows? {
        report(row);
    }
    Ok(())
}

fn measure_cpu(servers: &mut Servers, rounds: usize) -> Result<Vec<Measurement>> {
    let mezzo = servers.start_mezzo(1)?;
    let large = servers.start_mezzo(MANY_ROUTES)?;
    let nginx = servers.start_nginx()?;
    let traefik = servers.start_traefik()?;

    let compare = |name, scheme, ours: &Server, theirs: &Server, goal| {
        let mut samples = Samples::default();
        for _ in 0..rounds {
            samples.with.push(requests_per_cpu_second(servers, ours, scheme)?);
            samples.without.push(requests_per_cpu_second(servers, theirs, scheme)?);
        }
        let subject = format!("requests per CPU second of {}", ours.name);
        samples.ratio(name, Goal::AtLeast(goal), &subject, &format!("of {}", theirs.name))
    };

    Ok(vec![
        compare("router/http-nginx", Scheme::Http, &mezzo, &nginx, 1.0)?,
        compare("router/https-nginx", Scheme::Https, &mezzo, &nginx, 1.0)?,
        compare("router/http-traefik", Scheme::Http, &mezzo, &traefik, 1.0)?,
        compare("router/https-traefik", Scheme::Https, &mezzo, &traefik, 1.0)?,
        compare("router/routes-10000", Scheme::Http, &large, &mezzo, 0.95)?,
    ])
}

/// Uses new processes, because memory that an earlier load has freed would hide the growth.
fn measure_memory(
    servers: &mut Servers,
    name: &'static str,
    scheme: Scheme,
) -> Result<Measurement> {
    let mezzo = idle_kib(&servers.start_mezzo(1)?, scheme)?;
    let nginx = idle_kib(&servers.start_nginx()?, scheme)?;
    let traefik = idle_kib(&servers.start_traefik()?, scheme)?;
    Ok(Measurement {
        name,
        value: mezzo,
        unit: "KiB",
        goal: Some(Goal::AtMost(32.0)),
        baseline: None,
        conditions: Conditions::now()?,
        note: format!(
            "PSS per connection, with {IDLE_CONNECTIONS} idle connections; nginx: {nginx:.1}, Traefik: {traefik:.1}"
        ),
    })
}

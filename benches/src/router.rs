//! `router`: the CPU time and the memory of `mezzo router`, compared with nginx and Traefik on the
//! same backend.
//!
//! - `servers`: starts the proxies and the backend.
//! - `load`: sends requests, and measures their cost.
//!
//! The backend is an nginx that answers with two bytes. Each proxy has one worker per CPU, reuses
//! its connections to the backend, sets the `X-Forwarded-*` headers, and writes no access log.
//! `wrk` sends HTTP/1.1 requests over 64 connections that stay open, so handshakes hardly count.
//! Only the proxy's own CPU time counts, including its time in the kernel.
//!
//! With 10,000 routes, all requests go to one route. The idle connections have made one request
//! each, and the kernel's socket buffers do not count.
//!
//! The router makes four system calls per request, and spends 58 % of its time outside the kernel.
//! No function of Mezzo or hyper exceeds 1.5 %.

mod load;
mod servers;

use std::path::Path;

use anyhow::Result;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use self::load::{IDLE_CONNECTIONS, Scheme, idle_kib, requests_per_cpu_second};
use self::servers::{Server, Servers};
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, Samples};
use crate::rivals;

const MANY_ROUTES: usize = 10_000;

/// The name of a row, the scheme of its requests, and the lowest ratio that meets its goal.
type CpuRow = (&'static str, Scheme, f64);

/// Runs `router/nginx`.
///
/// # Errors
/// Like all benchmarks here, fails if a server cannot be installed or started, or a request fails.
pub fn nginx(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rows =
        [("router/http-nginx", Scheme::Http, 0.92), ("router/https-nginx", Scheme::Https, 1.1)];
    with_backend(report, |servers| {
        let proxies = [servers.start_mezzo(1)?, servers.start_nginx()?];
        measure_cpu(servers, &proxies, &rows, sizes)
    })
}

/// Runs `router/traefik`.
pub fn traefik(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rows =
        [("router/http-traefik", Scheme::Http, 1.0), ("router/https-traefik", Scheme::Https, 1.0)];
    with_backend(report, |servers| {
        let proxies = [servers.start_mezzo(1)?, servers.start_traefik()?];
        measure_cpu(servers, &proxies, &rows, sizes)
    })
}

/// Runs `router/routes`.
pub fn routes(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    with_backend(report, |servers| {
        let proxies = [servers.start_mezzo(MANY_ROUTES)?, servers.start_mezzo(1)?];
        measure_cpu(servers, &proxies, &[("router/routes-10000", Scheme::Http, 0.95)], sizes)
    })
}

/// Runs `router/idle`.
pub fn idle(_sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    with_backend(report, |servers| {
        Ok(vec![
            measure_memory(servers, "router/idle-http", Scheme::Http)?,
            measure_memory(servers, "router/idle-https", Scheme::Https)?,
        ])
    })
}

/// Compares the requests per CPU second with those of the router of the program `other`.
pub fn compare(other: &Path, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rows = [("router/http", Scheme::Http, 1.0), ("router/https", Scheme::Https, 1.0)];
    with_backend(report, |servers| {
        let mut other_build = servers.start_program(other, 1)?;
        other_build.name = other.display().to_string();
        let proxies = [servers.start_mezzo(1)?, other_build];
        measure_cpu(servers, &proxies, &rows, sizes)
    })
}

/// Installs the rivals if necessary, and runs `measure` in a network namespace with a backend.
fn with_backend(
    report: &mut dyn FnMut(Measurement),
    measure: impl FnOnce(&mut Servers) -> Result<Vec<Measurement>> + Send,
) -> Result<()> {
    let (_, open_files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files_max, open_files_max)?;

    let mut servers = Servers::new(rivals::install()?.join("proxies"))?;
    let rows = rivals::network::isolated(|| {
        let _backend = servers.start_backend()?;
        measure(&mut servers)
    });

    for row in rows? {
        report(row);
    }
    Ok(())
}

fn measure_cpu(
    servers: &Servers,
    [ours, theirs]: &[Server; 2],
    rows: &[CpuRow],
    sizes: &Sizes,
) -> Result<Vec<Measurement>> {
    let subject = format!("requests per CPU second of {}", ours.name);
    let reference = format!("of {}", theirs.name);

    let mut measurements = Vec::new();
    for &(name, scheme, goal) in rows {
        let mut samples = Samples::default();
        for _ in 0..sizes.batches {
            samples.with.push(requests_per_cpu_second(servers, ours, scheme)?);
            samples.without.push(requests_per_cpu_second(servers, theirs, scheme)?);
        }
        measurements.push(samples.ratio(name, Goal::AtLeast(goal), &subject, &reference)?);
    }
    Ok(measurements)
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

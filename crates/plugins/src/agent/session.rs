//! The background work for one agent plugin: connects, synchronizes, and watches for limitations.

use std::convert::Infallible;

use mezzo_proto::plugin::v1::{Call, SynchronizeRequest, SynchronizeResponse};

use super::plugin::{Plugin, limitations, unary};
use super::table::Table;
use super::{CallError, Limitation};
use crate::socket::{Connection, RetryTimer, status_text};

/// Keeps the plugin connected. Never returns.
pub(super) async fn run(plugin: &Plugin, table: &Table) {
    let mut retry = RetryTimer::new();
    loop {
        let Err(error) = serve(plugin, table).await;
        plugin.link.send_modify(|link| link.connection = None);
        if plugin.health.set_down(&error) {
            tracing::warn!("plugin '{}' {error}; running tasks continue", plugin.flag.name);
        }
        retry.wait().await;
    }
}

/// Uses one connection until it closes, or until `Synchronize` fails.
async fn serve(plugin: &Plugin, table: &Table) -> Result<Infallible, CallError> {
    let (connection, closed, description) = plugin.connect().await?;
    plugin.set_calls(&description);
    synchronize(plugin, table, &connection).await?;
    plugin.health.set_up();

    let synchronize_after_failures = async {
        let mut link = plugin.link.subscribe();
        loop {
            // The wait cannot fail, because `plugin` owns the sender.
            let _ = link.wait_for(|link| link.synchronized < link.failures).await;
            synchronize(plugin, table, &connection).await?;
        }
    };

    // No branch is resumed after it is cancelled.
    tokio::select! {
        _ = closed => Err(CallError::Closed),
        failed = synchronize_after_failures => failed,
        never = watch(plugin, table, &connection), if plugin.implements(Call::Watch) => Ok(never),
    }
}

/// Sends the list of containers, and releases the calls that wait for that.
async fn synchronize(
    plugin: &Plugin,
    table: &Table,
    connection: &Connection,
) -> Result<(), CallError> {
    let failures = plugin.link.borrow().failures;
    if plugin.implements(Call::Synchronize) {
        let request = SynchronizeRequest { containers: table.list() };
        let response = unary(connection.clone(), "Synchronize", request);
        plugin.measure("Synchronize", response, Ok::<SynchronizeResponse, _>).await?;
    }

    plugin.link.send_modify(|link| {
        link.connection = Some(connection.clone());
        link.synchronized = failures;
    });
    Ok(())
}

/// Reopens the stream of limitations whenever it ends. Launches do not depend on the stream.
async fn watch(plugin: &Plugin, table: &Table, connection: &Connection) -> Infallible {
    let mut retry = RetryTimer::new();
    let mut has_warned = false;
    loop {
        let result = receive_limitations(plugin, table, connection.clone()).await;
        plugin.health.count(&result);
        if let Err(error) = result
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!("plugin '{}' {error}; calling it again", plugin.flag.name);
        }
        retry.wait().await;
    }
}

async fn receive_limitations(
    plugin: &Plugin,
    table: &Table,
    connection: Connection,
) -> Result<(), CallError> {
    let method = "Watch";
    let failed = |status| CallError::Failed { method, message: status_text(&status) };
    let mut stream = limitations(connection).await.map_err(failed)?;
    while let Some(sent) = stream.message().await.map_err(failed)? {
        let result = Limitation::new(&plugin.flag.name, &sent)
            .map(|limitation| table.limit(&sent.container_id, limitation))
            .map_err(|problem| CallError::Invalid { method, problem });
        plugin.health.count(&result);

        // A flood of messages must not stall the sessions of the other plugins.
        tokio::task::yield_now().await;
    }
    Ok(())
}

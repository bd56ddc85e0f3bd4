//! The HTTP ports of a ZooKeeper server. They have no TLS and no logins, so they share the admin
//! port's listener and limits, but none of its routes or state.

mod figures;
mod routes;

use super::connection::{WRITE_TIMEOUT, http_builder};
use super::listener::{self, ListenerThread};
use super::socket::HttpSocket;
use crate::bound_server::BoundServer;
use crate::handle::Handle;
use crate::published::{Published, Readiness};
use crate::settings::ZooKeeperConfig;
use figures::FigureCache;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use routes::Routes;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::task::yield_now;
use zabkeeper_client::parts::resolve_blocking;
use zabkeeper_runtime_mio::parts::listen_dual_stack;

const MAX_CONNECTIONS_PER_PORT: usize = 32;

/// The ports at [`ZooKeeperConfig::admin_server_addr`] and [`ZooKeeperConfig::metrics_addr`], for
/// probes and dashboards that were written for ZooKeeper. Dropping this closes them.
#[derive(Debug)]
pub struct ZooKeeperHttp {
    figures: Arc<FigureCache>,
    _thread: Option<ListenerThread>,
}

impl ZooKeeperHttp {
    /// Opens the ports that are configured. Until [`Self::attach`] is called, they report that
    /// the node does not serve.
    pub fn start(config: &ZooKeeperConfig) -> io::Result<Self> {
        Self::start_with(config, Published::default())
    }

    /// Like [`Self::start`], for a node that runs from `zoo.cfg` with these ports. `ruok` then
    /// follows the four-letter word.
    #[doc(hidden)]
    pub fn start_in_place_of(config: &ZooKeeperConfig, server: &BoundServer) -> io::Result<Self> {
        server.frontend.published.set_readiness(Readiness::Undecided);
        Self::start_with(config, server.frontend.published.clone())
    }

    fn start_with(config: &ZooKeeperConfig, published: Published) -> io::Result<Self> {
        let figures = Arc::<FigureCache>::default();
        if config.admin_server_addr.is_none() && config.metrics_addr.is_none() {
            return Ok(Self { figures, _thread: None });
        }
        let commands = Routes::Commands {
            prefix: config.admin_server_path.clone(),
            published,
            is_requested: config.is_admin_server_requested,
        };
        let ports = [
            (bind("AdminServerAddr", config.admin_server_addr.as_deref())?, commands),
            (bind("MetricsAddr", config.metrics_addr.as_deref())?, Routes::Metrics),
        ];
        let runtime = runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        for (socket, routes) in ports {
            let Some(socket) = socket else { continue };
            let figures = Arc::clone(&figures);
            listener::spawn(&runtime, socket, MAX_CONNECTIONS_PER_PORT, move |stream, _| {
                serve(stream, routes.clone(), Arc::clone(&figures))
            })?;
        }
        Ok(Self { figures, _thread: Some(ListenerThread::spawn("zookeeper http", runtime)?) })
    }

    /// Sets the node whose figures the ports report. Further calls have no effect.
    pub fn attach(&self, node: Handle) {
        self.figures.attach(node);
    }
}

fn bind(field: &str, addr: Option<&str>) -> io::Result<Option<TcpListener>> {
    let Some(addr) = addr else { return Ok(None) };
    resolve_blocking(addr).and_then(listen_dual_stack).map(Some).map_err(|error| {
        let text = format!("cannot listen on {addr} (ZooKeeper.{field}): {error}");
        io::Error::new(error.kind(), text)
    })
}

async fn serve(stream: TcpStream, routes: Routes, figures: Arc<FigureCache>) {
    let (routes, figures) = (&routes, &*figures);
    let service = service_fn(|request: Request<Incoming>| async move {
        // A client that sends many requests at once takes turns with the others.
        yield_now().await;
        io::Result::Ok(routes.respond(&request.into_parts().0, figures).await)
    });
    let socket = HttpSocket::new(Arc::new(stream), WRITE_TIMEOUT);
    // An error affects only this client, which notices it itself.
    let _ = http_builder().serve_connection(TokioIo::new(socket), service).await;
}

//! The SDK: each way to call a service, to watch, to register and to lock.
//!
//! Each public module of the crate has a case here, or a reason why it needs none.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::balance::{Endpoint, PickRequest, Policy};
use callboard::tower::BalanceLayer;
use callboard::{Cause, Client, ClientBuilder, Drain, Service};
use callboard_tests::binaries::workspace;
use http::{Request, StatusCode, Uri};
use http_body_util::Empty;
use hyper_util::client::legacy::Client as HyperClient;
use hyper_util::rt::TokioExecutor;
use tokio::runtime::Runtime;
use tower::{Layer as _, ServiceExt as _, service_fn};

use super::callee::{CALLS, Callee, Change};
use super::meter::{Meter, Sheet};
use super::rows::{SIZES, guarded_node};
use super::verdict::{Costs, judge};

const LIMIT: Duration = Duration::from_secs(60);

const WHOLE: &[(&str, &str)] = &[
    ("SDK: a check changes", "a balancer builds its picker anew"),
    ("SDK: watch::KeyUnderPrefix", ALL_KEYS),
    ("node: watch::KeyUnderPrefix", ALL_KEYS),
];
const ALL_KEYS: &str = "the application gets a new map of all keys";

/// The public modules without a case, and why.
const WITHOUT_CASE: &[(&str, &str)] = &[
    (
        "axum",
        "a server reads no rows but intentions, as in `mesh`",
    ),
    ("call", "it has the types of all calls"),
    ("guide", "it is the manual"),
    ("http", "`Client::service` calls through it"),
    ("internal", "the sidecar has its cases"),
    ("mesh", "the sidecar's calls in the mesh run it"),
    ("metrics", "the sidecar's `/metrics` runs it"),
    ("server", "as `axum`"),
    ("signal", "it reads no rows"),
    ("testing", "it is for tests"),
];

/// The modules through which a service is called.
const CALLERS: [(&str, Prepare); 8] = [
    ("client::service", service),
    ("client::connect", connect),
    ("balance::pick", pick),
    ("blocking::service", blocking),
    ("hyper::Connector", hyper),
    ("reqwest::Balance", reqwest),
    ("tonic::Channel", tonic),
    ("tower::BalanceLayer", tower),
];

/// Sets up an interface as an application would.
type Prepare = fn(&Application) -> Result<Call, Cause>;

/// Makes one call.
type Call = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<(), Cause>> + Send>> + Send + Sync>;

/// A new client, with a runtime whose end stops all of its tasks.
struct Application {
    client: Client,
    settings: Arc<dyn Fn() -> ClientBuilder>,
    runtime: Runtime,
}

impl Application {
    fn start(settings: &Arc<dyn Fn() -> ClientBuilder>) -> Self {
        let runtime = Runtime::new().unwrap();
        Self {
            client: runtime.block_on(async { settings().build() }).unwrap(),
            settings: settings.clone(),
            runtime,
        }
    }

    /// Runs a task on the runtime's threads. The calling thread is not measured.
    fn run<T: Send + 'static, F>(&self, task: impl FnOnce(Client) -> F) -> T
    where
        F: Future<Output = Result<T, Cause>> + Send + 'static,
    {
        let task = self.runtime.spawn(task(self.client.clone()));
        self.runtime.block_on(task).unwrap().unwrap()
    }

    fn repeat(&self, call: &Call, calls: usize) {
        let call = call.clone();
        self.run(|_| async move {
            for _ in 0..calls {
                call().await?;
            }
            Ok(())
        });
    }
}

/// A call from a function that returns the status of its response.
fn call<F>(send: impl Fn() -> F + Send + Sync + 'static) -> Result<Call, Cause>
where
    F: Future<Output = Result<StatusCode, Cause>> + Send + 'static,
{
    Ok(Arc::new(move || {
        let status = send();
        Box::pin(async move {
            assert_eq!(status.await?, StatusCode::OK);
            Ok(())
        })
    }))
}

fn service(application: &Application) -> Result<Call, Cause> {
    let web = application.client.service("web")?;
    call(move || {
        let request = web.get("/");
        async { Ok(request.send().await?.status()) }
    })
}

fn connect(application: &Application) -> Result<Call, Cause> {
    let client = application.client.clone();
    Ok(Arc::new(move || {
        let client = client.clone();
        Box::pin(async move { Ok(client.connect("web").await.map(drop)?) })
    }))
}

fn pick(application: &Application) -> Result<Call, Cause> {
    let balancer = application.client.balancer("web", Policy::default())?;
    Ok(Arc::new(move || {
        let balancer = balancer.clone();
        Box::pin(async move {
            Ok(balancer
                .pick_ready(&PickRequest::default())
                .await
                .map(drop)?)
        })
    }))
}

fn blocking(application: &Application) -> Result<Call, Cause> {
    let web = callboard::blocking::Client::new((application.settings)())?.service("web")?;
    call(move || {
        let request = web.get("/");
        async {
            Ok(tokio::task::spawn_blocking(|| request.send())
                .await??
                .status())
        }
    })
}

fn hyper(application: &Application) -> Result<Call, Cause> {
    let connector = callboard::hyper::Connector::new(&application.client);
    let client = HyperClient::builder(TokioExecutor::new()).build::<_, Empty<Bytes>>(connector);
    call(move || {
        let response = client.get(Uri::from_static("http://web/"));
        async { Ok(response.await?.status()) }
    })
}

fn reqwest(application: &Application) -> Result<Call, Cause> {
    let plain = reqwest::Client::builder().no_proxy().build()?;
    let client = reqwest_middleware::ClientBuilder::new(plain)
        .with(callboard::reqwest::Balance::new(&application.client))
        .build();
    call(move || {
        let response = client.get("http://web/").send();
        async { Ok(response.await?.status()) }
    })
}

fn tonic(application: &Application) -> Result<Call, Cause> {
    let channel = callboard::tonic::Channel::of(&application.client, "web", Policy::default())?;
    call(move || {
        let request = Request::post("/growth.Web/Call").body(tonic::body::Body::empty());
        let response = channel.clone().oneshot(request.unwrap());
        async { Ok(response.await?.status()) }
    })
}

fn tower(application: &Application) -> Result<Call, Cause> {
    let client = HyperClient::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let maker = service_fn(move |endpoint: Arc<Endpoint>| {
        let uri = Uri::try_from(format!("http://{}/", endpoint.authority())).unwrap();
        let service = client.clone().map_request(move |mut request: Request<_>| {
            *request.uri_mut() = uri.clone();
            request
        });
        ready(Ok::<_, Infallible>(service))
    });

    let balancer = application.client.balancer("web", Policy::default())?;
    let service = BalanceLayer::http(balancer).layer(maker);
    call(move || {
        let response = service.clone().oneshot(Request::new(Empty::new()));
        async { Ok(response.await?.status()) }
    })
}

fn measure_callers(sheet: &mut Sheet, callee: &mut Callee, start: impl Fn() -> Application) {
    let size = callee.ports.len();
    for (name, prepare) in CALLERS {
        let application = start();
        let _context = application.runtime.enter();
        let call = prepare(&application).unwrap();

        // The first calls open the connections.
        application.repeat(&call, 2 * size);
        sheet.fixed(&format!("{name} calls"), || {
            application.repeat(&call, CALLS);
        });
        sheet.fixed(&format!("a check changes, with {name}"), || {
            callee.change(Change::CheckOfInstance);
            application.repeat(&call, 1);
        });
    }
}

fn measure_watches(sheet: &mut Sheet, callee: &mut Callee, start: impl Fn() -> Application) {
    let size = callee.ports.len();
    // A thread that has ended has no CPU time, so the applications are kept.
    let mut started = Vec::new();
    let mut start_watch = |service: &'static str, instances| {
        let application = start();
        application
            .run(|client| async move { Ok(client.watch(service)?.ready(instances, LIMIT).await?) });
        started.push(application);
        instances
    };
    sheet.sized("watch::ready of web", || start_watch("web", size));
    sheet.sized("watch::ready of five instances", || {
        start_watch("fill-1", 5)
    });
    drop(started);

    let application = start();
    let _watches = application.run(|client| async move {
        let mut instances = client.watch("web")?;
        let mut keys = client.kv().watch_prefix::<u64>("shop/")?;
        instances.ready(size, LIMIT).await?;
        keys.ready(LIMIT).await?;
        Ok((instances, keys))
    });
    for change in Change::ALL {
        sheet.fixed(&format!("watch::{change:?}"), || callee.change(change));
    }
}

fn measure_writes(sheet: &mut Sheet, application: &Application) {
    sheet.fixed("registration::drain after a registration", || {
        application.run(|client| async move {
            let registered = client.register(Service::new("shop").port(80)).await?;
            registered.synced().await?;
            let drain = Drain {
                settle: Duration::ZERO,
                ..Drain::default()
            };
            Ok(registered.drain(drain).await)
        });
    });
    sheet.fixed("lock::acquire and release", || {
        application.run(|client| async move {
            let locked = client.lock("jobs/nightly").acquire().await?;
            Ok(locked.release().await?)
        });
    });
}

fn costs(size: usize) -> Costs {
    let node = guarded_node();
    let mut callee = Callee::start(&node, size);
    let address = node.http.address.to_string();
    let token = callee.token.clone();
    let settings: Arc<dyn Fn() -> ClientBuilder> = Arc::new(move || {
        let builder = Client::builder().server(&address);
        builder.token(&token).caller("shop")
    });
    let start = || Application::start(&settings);

    let mut sheet = Sheet::new(vec![Meter::of_own_process("SDK", callee.thread)]);
    measure_callers(&mut sheet, &mut callee, start);

    sheet.meters.push(Meter::of_node(&node));
    measure_watches(&mut sheet, &mut callee, start);
    measure_writes(&mut sheet, &start());
    sheet.costs
}

fn assert_each_module_has_a_case(costs: &Costs) {
    let root = std::fs::read_to_string(workspace().join("sdk/src/lib.rs")).unwrap();
    let modules = root.lines().filter_map(|it| it.strip_prefix("pub mod "));
    for module in modules.filter_map(|rest| rest.split([';', ' ']).next()) {
        let prefix = format!("SDK: {module}::");
        let has_case = costs.iter().any(|(name, _)| name.starts_with(&prefix));
        let needs_none = WITHOUT_CASE.iter().any(|(name, _why)| *name == module);
        assert!(has_case || needs_none, "the module {module} has no case");
    }
}

#[test]
#[ignore = "takes minutes: cargo verify long growth"]
fn long_no_interface_of_the_sdk_grows_faster_than_its_input_and_output() {
    let costs = SIZES.map(costs);
    assert_each_module_has_a_case(&costs[0]);
    judge(costs, WHOLE, Duration::from_millis(5));
}

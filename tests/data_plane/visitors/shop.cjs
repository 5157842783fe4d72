// A site in Express that trusts one proxy, and counts how often each order runs.
// Arguments: the directory of the npm modules, and the name of this instance.

const [modules, name] = process.argv.slice(2);
const app = require(`${modules}/node_modules/express`)();
const orders = {};

app.set("trust proxy", 1);
app.get("/visitor", (request, response) => response.send(request.ip));
app.get("/slow", (_request, response) => setTimeout(() => response.send("late"), 3000));
app.get("/image/:number", (_request, response) => response.send(Buffer.alloc(8000)));
app.get("/orders", (_request, response) => response.json(orders));
app.post("/orders/:id", (request, response) => {
  orders[request.params.id] = (orders[request.params.id] ?? 0) + 1;
  request.resume().on("end", () => setTimeout(() => response.send("ordered"), Number(request.query.ms ?? 0)));
});
app.use((request, response) => response.set("cache-control", "no-store").send(`${name} ${request.url}`));

// A POST that meets the end of an idle connection would fail at any proxy.
app.listen(process.env.PORT, "127.0.0.1").keepAliveTimeout = 0;

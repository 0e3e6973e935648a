// The connections of clients, and the metrics that a client has pushed on one.

import { duration, number } from "../format.js";
import { listPage } from "../list.js";
import { code, to, toBroker } from "../parts.js";
import { nameIn, withQuery } from "../route.js";
import { brokersTabs } from "./brokers.js";

export const clients = listPage(/** @type {List<ClientConnectionRow>} */ ({
  within: "brokers",
  title: "Clients",
  tabs: brokersTabs,
  from: () => "api/clients",
  filter: "Filter clients",
  thing: "connection",
  empty: () => "No client is connected.",
  key: (row) => `${row.broker} ${row.host} ${row.port}`,
  columns: [
    { name: "client_id", label: "Client", width: "long", show: ({ client_id: name, broker, host, port }) => to("client", { name, broker, host, port }, name || "without an id") },
    { name: "principal", label: "User", width: "middle", wide: 2, show: (row) => row.principal },
    { name: "host", label: "Address", width: "middle", wide: 1, show: (row) => `${row.host}:${row.port}` },
    { name: "broker", label: "Broker", wide: 1, show: (row) => toBroker(row.broker) },
    { name: "metric_count", label: "Metrics", number: true, show: (row) => number(row.metric_count) },
  ],
}));

export const client = listPage(/** @type {List<MetricRow, ClientConnectionRow | null>} */ ({
  within: "brokers",
  subject: (params) => `Client ${nameIn(params)}`,
  title: "Metrics",
  from: (params) => withQuery("api/client", { broker: params.get("broker"), host: params.get("host"), port: params.get("port") }),
  filter: "Filter metrics",
  thing: "metric",
  empty: () => code("This connection is closed or has no metrics. `vltava configs describe --client-metrics` shows the subscriptions."),
  facts: (about) => (about?.software ? [["Software", about.software], ["Instance", about.instance_id], ["Last push", `${duration(about.pushed_ms_ago)} ago`]] : []),
  key: (row) => JSON.stringify([row.name, row.labels]),
  columns: [
    { name: "name", label: "Metric", width: "long", show: (row) => row.name.replace("org.apache.kafka.", "") },
    { name: "labels", label: "Labels", width: "long", show: (row) => row.labels },
    { label: "Value", width: "middle", number: true, show: (row) => number(row.value) },
  ],
}));

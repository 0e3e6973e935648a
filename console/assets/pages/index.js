// All pages, by their names in addresses.

import { broker, brokerConfigs, brokers } from "./brokers.js";
import { client, clients } from "./clients.js";
import { controllers } from "./controllers.js";
import { deadLetter, deadLetters } from "./dead-letters.js";
import { group, groups, members, readers } from "./groups.js";
import { healing } from "./healing.js";
import { mirroredGroups, mirroredTopics } from "./mirrors.js";
import { moves } from "./moves.js";
import { overview } from "./overview.js";
import { records } from "./records.js";
import { schemas, subject } from "./schemas.js";
import { search } from "./search.js";
import { deleted, topic, topicConfigs, topics } from "./topics.js";
import { transaction, transactions } from "./transactions.js";

/** @type {Record<string, Page>} */
export const PAGES = {
  overview, topics, deleted, topic, records, search, readers, configs: topicConfigs, groups, group, members,
  "mirrored-topics": mirroredTopics, "mirrored-groups": mirroredGroups,
  "dead-letters": deadLetters, "dead-letter": deadLetter, schemas, subject,
  brokers, broker, "broker-configs": brokerConfigs, moves, healing, clients, client, controllers, transactions, transaction,
};

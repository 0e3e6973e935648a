// The records of a page: it loads more of them on request, and follows the end of the log while it is live.

import { Refusal, refusal, repeat } from "./api.js";
import { askForRecords } from "./record-formats.js";
import { nameIn } from "./route.js";

const ROWS = 50;
const LIVE_INTERVAL_MS = 1000;
/** For each interval. A live view skips the rest, so that it never falls behind a busy topic. */
const LIVE_ROWS = 100;
export const LIVE_ROWS_MAX = 500;

/** @param {RecordRow} record */
export const keyOf = ({ topic, partition, offset }) => `${topic}/${partition}/${offset}`;

/** @param {RecordRow} record */
export const isCut = ({ key, value, headers, omitted_headers: omitted }) => omitted > 0 || [key, value, ...headers.map((it) => it.value)].some((part) => part?.cut);

export class RecordFeed {
  /** @type {RecordRow[]} */
  records = [];
  /** The keys of the rows that are open. @type {Set<string>} */
  openRows = new Set();
  /** Where to continue. @type {string | null} */
  more = null;
  /** Where newer records begin; `null` before the first response. @type {string | null} */
  tail = null;
  /** @type {{error: Refusal, retry: () => void} | null} */
  failure = null;
  /** @type {AbortController | null} */
  live = null;
  isLoading = false;
  isStopped = false;
  hasDroppedRows = false;
  skippedOffsets = 0;

  /**
   * @param {Context} context
   * @param {string[]} columns The paths of the fields that are shown.
   * @param {(params: Params) => Promise<FeedData>} request
   */
  constructor(context, columns, request) {
    this.context = context;
    this.topic = nameIn(context.params);
    this.columns = columns;
    this.request = request;
  }

  /** Shows the error of `work`, if any, with a button that repeats it. @type {(work: () => Promise<void>, retry?: () => void) => Promise<void>} */
  async attempt(work, retry = () => this.attempt(work, retry)) {
    try {
      await work();
      // The live view's next round must not hide why a download failed.
      if (!this.live || this.failure?.retry === retry) this.failure = null;
    } catch (error) {
      if (this.context.signal.aborted) return;
      this.failure = { error: refusal(error), retry };
    }
    this.context.redraw();
  }

  /** Continues until there are enough records for another screen. A search can take many requests. */
  load = () => this.attempt(async () => {
    const wanted = this.records.length + ROWS;
    Object.assign(this, { isLoading: true, isStopped: false, failure: null });
    try {
      do {
        this.context.redraw();
        const answer = await this.request({ limit: wanted - this.records.length, at: this.more });
        // The live view has dropped the rows that these would follow.
        if (this.hasDroppedRows) return;
        this.records.push(...answer.records);
        this.more = answer.more;
        this.tail ??= answer.tail;
      } while (!this.isStopped && this.more && this.records.length < wanted);
    } finally {
      this.isLoading = false;
    }
  });

  stop = () => { this.isStopped = true; };

  toggleLive = () => {
    this.live?.abort();
    this.live = this.live ? null : new AbortController();
    if (this.live) {
      this.stop();
      this.openRows.clear();
      const signal = AbortSignal.any([this.live.signal, this.context.signal]);
      const reload = () => this.context.change({});
      repeat(LIVE_INTERVAL_MS, signal, async () => {
        if (this.openRows.size === 0) await this.attempt(() => this.loadNewer(signal), reload);
      });
    }
    this.context.redraw();
  };

  /** @param {AbortSignal} signal */
  async loadNewer(signal) {
    const answer = await this.request({ limit: LIVE_ROWS, after: this.tail });
    if (signal.aborted || this.openRows.size > 0) return;
    // A partition that failed within a response is read again.
    const shown = new Set(this.records.map(keyOf));
    this.records.unshift(...answer.records.filter((record) => !shown.has(keyOf(record))));
    this.tail = answer.tail;
    this.skippedOffsets += answer.offsets_left;
    if (this.records.splice(LIVE_ROWS_MAX).length > 0) Object.assign(this, { more: null, hasDroppedRows: true });
  }

  /** Reads one record again: with room for 2 MiB, or whole and with its stored bytes. @type {(record: RecordRow, isWhole: boolean) => Promise<RecordRow>} */
  async reread(record, isWhole) {
    const { topic = this.topic, partition, offset } = record;
    const request = { topic, partition, start: "offset", offset, limit: 1, columns: this.columns.join("\n"), whole: isWhole || null };
    /** @type {RecordsData} */
    const { records: [found], unread } = await askForRecords("api/records", request, this.context);
    const name = `Record ${offset} of partition ${partition}`;
    if (found?.offset !== offset) throw new Refusal(404, `${name} cannot be read: ${unread[0]?.why ?? "it was deleted"}.`);
    if (isWhole && (isCut(found) || found.fields.some((field) => field?.cut))) throw new Refusal(413, `${name} is too large for the console: use vltava consume.`);
    return { ...record, ...found };
  }

  /** A copy or a download never contains a truncated record. @param {RecordRow} record */
  async complete(record) {
    return isCut(record) || record.fields.some((field) => field?.cut) ? this.reread(record, true) : record;
  }
}

// Tells who holds a lock and who waits for it, as far as the keys show that.

/** The queue of a fair lock is a sibling of its key. The holder has no ticket in it. */
const QUEUE_SUFFIX = ".lock-queue";
const TICKET = /\.lock-queue\/ticket-\d{10}$/;
/** The names with which clients of ZooKeeper's recipes, Curator and kazoo compete for the lock of their parent. */
const CONTENDER = /(?:[/-]lock-|__r?lock__|__READ__|__WRIT__)\d{10}$/;
const READER = /(?:__rlock__|__READ__)\d{10}$/;
/** A view reads this many queues at most, and of each only the beginning. Other contenders get no mark. */
const MAX_READ_QUEUES = 20;
const MAX_READ_CONTENDERS = 200;

const isInQueue = key => TICKET.test(key) || CONTENDER.test(key);

/**
 * Maps ephemeral `keys` to true if they hold a lock, and to false if they wait for one. Only its queue tells a fair
 * lock from a registration, so the holder is marked if a ticket is among the keys, or the queue among `siblings`.
 */
async function readLockStates(keys, read, siblings = []) {
  const states = new Map(keys.filter(key => TICKET.test(key)).map(key => [key, false]));
  const queues = new Set([...siblings, ...[...states.keys()].map(parentKey)]);
  for (const key of keys) if (queues.has(key + QUEUE_SUFFIX)) states.set(key, true);
  const locks = new Set(keys.filter(key => CONTENDER.test(key)).map(parentKey));
  for (const lock of [...locks].slice(0, MAX_READ_QUEUES)) {
    // The shown keys may be filtered, or be a later page, so they do not tell who is first.
    const { value } = await read(`${keyUrl(lock)}?list&partial&order=sequence&limit=${MAX_READ_CONTENDERS}`);
    // Among other children, the rules of the recipe are unknown.
    if (!value?.keys.every(({ key, owner }) => owner?.session && CONTENDER.test(key))) continue;
    value.keys.forEach(({ key, owner }, index) => {
      const rivals = value.keys.slice(0, index).filter(other => !READER.test(key) || !READER.test(other.key));
      // Curator lets a writer take the read lock too, but the keys do not show whether it is the same thread.
      const mayShare = READER.test(key) && rivals[0]?.owner.session_id === owner.session_id;
      if (!mayShare) states.set(key, rivals.length === 0);
    });
  }
  return states;
}

const lockBadge = holds => holds !== undefined && (holds ? badge("good", "Holds the lock") : badge("neutral", "Waits"));

/** The fields that link an ephemeral key to the queue that was read for it, and a queue to its lock. */
function lockFields({ key, owner, queue }) {
  const isQueue = owner?.container && key.endsWith(QUEUE_SUFFIX);
  if (isQueue) return { "Queue of": keyLink(key.slice(0, -QUEUE_SUFFIX.length)) };
  if (owner?.session && isInQueue(key)) return { Queue: keyLink(parentKey(key)) };
  if (!queue) return {};
  const count = queue.value?.children;
  const waiters = count > 0 ? html("a", { href: keyHref(key + QUEUE_SUFFIX) }, `${formatNumber(count)} in the queue`)
    : queue.error && !queue.error.isMissingKey && "The queue cannot be read.";
  return {
    Waiters: [waiters, html("div", { class: "hint" }, "If this key is a lock, only clients that wait with ",
      code("--fair"), " are visible. Other waiters store nothing.")],
  };
}

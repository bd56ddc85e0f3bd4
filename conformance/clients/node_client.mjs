// Tests npm's node-zookeeper-client, which shares no code with Apache's clients: node_client.mjs ENDPOINTS
import { createRequire } from 'node:module';
import { join } from 'node:path';

if (parseInt(process.versions.node) < 26) {
  console.log(`found Node.js ${process.versions.node}; install Node.js 26 or later, and put it first on the PATH`);
  process.exit(2);
}

const endpoints = process.argv[2];
const zookeeper = createRequire(join(process.env.NODE_CLIENT_DIR, 'package.json'))('node-zookeeper-client');
const { ACL, CreateMode, Exception, Id, Permission } = zookeeper;

let checks = 0;
let failed = 0;
const root = '/node';

function check(condition, what) {
  checks += 1;
  if (!condition) {
    failed += 1;
    console.log(`  FAIL ${what}`);
  }
}

const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);
const withTimeout = (promise, ms, what) => Promise.race([
  promise, new Promise((_, reject) => setTimeout(() => reject(new Error(`no ${what} within ${ms} ms`)), ms).unref())]);

// The client's callbacks as promises of their results: one value, or a list where there are more.
function call(client, method, ...args) {
  return withTimeout(new Promise((resolve, reject) => {
    client[method](...args, (error, ...results) => (error ? reject(error) : resolve(results.length > 1 ? results : results[0])));
  }), 10000, method);
}

// For reads that follow another client's write. This client has no sync, so a write makes its node catch up.
async function callAfterWrite(client, method, ...args) {
  await call(client, 'setData', '/', Buffer.from('barrier'));
  return call(client, method, ...args);
}

async function expectError(name, promise, what) {
  try {
    await promise;
    check(false, `${what}: was accepted`);
  } catch (error) {
    check(error.code === Exception[name], `${what}: ${error} instead of ${name}`);
  }
}

async function session(...auth) {
  const client = zookeeper.createClient(endpoints, { sessionTimeout: 10000, spinDelay: 100, retries: 0 });
  const connected = new Promise((resolve) => { client.once('connected', resolve); });
  client.connect();
  await withTimeout(connected, 10000, 'connection');
  for (const secret of auth) client.addAuthInfo('digest', Buffer.from(secret));
  return client;
}

function end(client) {
  const gone = new Promise((resolve) => { client.once('disconnected', resolve); });
  client.close();
  return withTimeout(gone, 10000, 'end of the session');
}

// A watcher to hand in, and a promise of its one event.
function watch() {
  let handler;
  const event = new Promise((resolve) => { handler = resolve; });
  return { handler, event: (name, path) => withTimeout(event, 5000, `event ${name} of ${path}`).then((seen) => {
    check(seen.getName() === name && seen.getPath() === path, `event ${seen} instead of ${name} of ${path}`);
  }) };
}

const one = await session();
const two = await session();
try {
  check(one.getSessionId().length === 8 && one.getSessionTimeout() === 10000, 'session id or timeout');
  // create, read, write
  check(await call(one, 'create', root, Buffer.from('top')) === root, 'create answers its path');
  await expectError('NODE_EXISTS', call(one, 'create', root), 'create twice');
  await expectError('NO_NODE', call(one, 'create', `${root}/x/y`), 'create below nothing');
  let [data, stat] = await callAfterWrite(two, 'getData', root);
  check(data.toString() === 'top' && stat.version === 0 && stat.dataLength === 3 && stat.numChildren === 0, 'getData');
  stat = await call(one, 'setData', root, Buffer.from('changed'), 0);
  check(stat.version === 1 && stat.dataLength === 7, 'setData answers the new Stat');
  await expectError('BAD_VERSION', call(one, 'setData', root, Buffer.from('no'), 0), 'setData at an old version');
  check(await call(one, 'create', `${root}/empty`) === `${root}/empty`, 'create without data');
  [data, stat] = await call(one, 'getData', `${root}/empty`);
  check((data === undefined || data === null || data.length === 0) && stat.dataLength === 0, 'node without data');
  check(await call(one, 'exists', `${root}/none`) === null, 'exists of nothing');
  check((await call(one, 'exists', root)).cversion === 1, 'exists answers the Stat');
  await call(one, 'mkdirp', `${root}/deep/er/still`);
  check(same((await callAfterWrite(two, 'getChildren', `${root}/deep`))[0], ['er']), 'mkdirp, getChildren');
  await expectError('NOT_EMPTY', call(one, 'remove', `${root}/deep`, -1), 'remove with children');
  await expectError('BAD_VERSION', call(one, 'remove', `${root}/empty`, 9), 'remove at a wrong version');
  await expectError('NO_NODE', call(one, 'remove', `${root}/none`, -1), 'remove of nothing');
  // sequence names
  const names = [];
  for (const mode of [CreateMode.PERSISTENT_SEQUENTIAL, CreateMode.EPHEMERAL_SEQUENTIAL]) {
    names.push((await call(one, 'create', `${root}/n-`, null, mode)).slice(root.length));
  }
  check(same(names, ['/n-0000000002', '/n-0000000003']), `sequence names are ${names}`);
  // watches
  const created = watch(); const changed = watch(); const removed = watch(); const children = watch();
  await call(two, 'exists', `${root}/w`, created.handler);
  await call(two, 'getChildren', root, children.handler);
  await call(one, 'create', `${root}/w`, Buffer.from('1'));
  await created.event('NODE_CREATED', `${root}/w`);
  await children.event('NODE_CHILDREN_CHANGED', root);
  await call(two, 'getData', `${root}/w`, changed.handler);
  await call(one, 'setData', `${root}/w`, Buffer.from('2'));
  await changed.event('NODE_DATA_CHANGED', `${root}/w`);
  await call(two, 'exists', `${root}/w`, removed.handler);
  await call(one, 'remove', `${root}/w`, 1);
  await removed.event('NODE_DELETED', `${root}/w`);
  // access control
  const owner = await session('bob:one');
  const acl = [new ACL(Permission.ALL, Id.AUTH_IDS ?? new Id('auth', ''))];
  await call(owner, 'create', `${root}/private`, Buffer.from('secret'), acl);
  await expectError('NO_AUTH', callAfterWrite(one, 'getData', `${root}/private`), 'reading without the right');
  const [acls] = await call(owner, 'getACL', `${root}/private`);
  check(acls.length === 1 && acls[0].id.scheme === 'digest' && acls[0].id.id.startsWith('bob:'), `ACL is ${acls}`);
  check((await call(owner, 'setACL', `${root}/private`, ACL.OPEN_ACL_UNSAFE, 0)).aversion === 1, 'setACL');
  check((await callAfterWrite(one, 'getData', `${root}/private`))[0].toString() === 'secret', 'reading after setACL');
  await expectError('INVALID_ACL', call(one, 'create', `${root}/bad`, null, acl), 'scheme auth without a login');
  // ephemeral nodes go with their session
  await call(owner, 'create', `${root}/here`, Buffer.from('x'), CreateMode.EPHEMERAL);
  await expectError('NO_CHILDREN_FOR_EPHEMERALS', call(one, 'create', `${root}/here/below`), 'child of an ephemeral');
  const gone = watch();
  stat = await callAfterWrite(two, 'exists', `${root}/here`, gone.handler);
  check(stat.ephemeralOwner.equals(owner.getSessionId()), 'ephemeralOwner is the session id');
  await end(owner);
  await gone.event('NODE_DELETED', `${root}/here`);
  // transactions
  const results = await withTimeout(new Promise((resolve, reject) => {
    one.transaction().check(root, 1).create(`${root}/t`, Buffer.from('a')).setData(`${root}/t`, Buffer.from('b'), 0)
      .remove(`${root}/empty`, -1).commit((error, all) => (error ? reject(error) : resolve(all)));
  }), 10000, 'transaction');
  check(results.length === 4 && results[1].path === `${root}/t` && results[2].stat.version === 1, 'results of a transaction');
  check((await callAfterWrite(two, 'getData', `${root}/t`))[0].toString() === 'b', 'a transaction is applied');
  const codes = await withTimeout(new Promise((resolve) => {
    one.transaction().create(`${root}/u`).setData(`${root}/none`, Buffer.from('x')).remove(`${root}/t`)
      .commit((error, all) => resolve([error && error.code, ...(all ?? []).map((each) => each.err)]));
  }), 10000, 'failing transaction');
  check(same(codes, [Exception.NO_NODE, 0, Exception.NO_NODE, Exception.RUNTIME_INCONSISTENCY]), `codes are ${codes}`);
  check(await callAfterWrite(two, 'exists', `${root}/u`) === null, 'a failed transaction leaves nothing');
  // many requests without waiting are answered in order
  const order = [];
  await Promise.all(Array.from({ length: 200 }, (_, i) =>
    call(one, 'setData', `${root}/t`, Buffer.from(String(i))).then((answer) => order.push(answer.version))));
  check(order.every((version, i) => version === i + 2), 'pipelined writes are answered in order');
  // The client's removeRecursive lists only one level.
  for (const path of ['/deep/er', '/deep', '']) await call(one, 'removeRecursive', root + path, -1);
  check(await callAfterWrite(two, 'exists', root) === null, 'removeRecursive');
} catch (error) {
  failed += 1;
  console.log(`  FAIL ${error.stack}`);
} finally {
  await Promise.allSettled([end(one), end(two)]);
}
console.log(`${checks} checks, ${failed} failed`);
process.exit(failed ? 1 : 0);

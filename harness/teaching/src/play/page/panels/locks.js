// Each lock's holders and their leases, and the resource that checks their fencing tokens.
/* exported showLocks */

/** The longest lease that a client requests, in milliseconds. */
const LEASE_SCALE = 600;

/** @typedef {{ client: string, token: number }} Access */
/** @typedef {Access & { left: number, paused: boolean }} Holder */
/** @typedef {{ holders: Holder[], idle: string, accepted: Access | null, rejected: Access | null }} LockState */

/**
 * Returns the latest write that the resource of `lock` has accepted or rejected.
 * @param {number} lock
 * @param {boolean} accepted
 * @returns {Access | null}
 */
function lastAccess(lock, accepted) {
  const all = payload.accesses;
  const index = all.at.findLastIndex((at, i) => (
    at <= game.now && all.lock[i] === lock && Boolean(all.accepted[i]) === accepted));
  return index < 0 ? null : { client: clientName(all.owner[index]), token: all.token[index] };
}

/**
 * @param {Moment} moment
 * @param {number} lock
 * @returns {LockState}
 */
function lockState(moment, lock) {
  const holders = moment.holds.filter((hold) => hold.lock === lock).map((hold) => ({
    client: clientName(hold.owner),
    token: hold.token,
    left: millisUntil(hold.lease_until),
    paused: moment.paused[hold.owner % PROCESS_STEP],
  }));
  holders.sort((a, b) => a.token - b.token);
  // The service holds a lock for longer than its client does: before the grant arrives, and until the release does.
  const table = moment.kept.find((_, place) => roleOf(place)[1] === 'leader') ?? moment.kept.flat();
  const grant = table.find(({ note }) => note.includes(`lock ${lock} `));
  const idle = grant ? `held by ${grant.text}, but not in use` : 'free';
  return { holders, idle, accepted: lastAccess(lock, true), rejected: lastAccess(lock, false) };
}

/**
 * @param {LockState} state
 * @param {number} lock
 * @returns {HTMLElement}
 */
function lockRow({ holders, idle, accepted, rejected }, lock) {
  const leases = holders.map(({ client, token, left, paused }) => make('div', { className: paused ? 'open' : '' },
    `${client}, token ${token}${paused ? ', paused' : ''}`, countdown('lease', left, LEASE_SCALE)));
  const resource = make('div', { className: 'resource' }, make('strong', {}, `Resource ${lock}`),
    make('div', {}, accepted ? `accepts tokens ≥ ${accepted.token}` : 'accepts any token'));
  if (accepted) resource.append(make('div', { className: 'held' }, `✓ written by ${accepted.client}`));
  if (rejected) {
    resource.append(make('div', { className: 'rejected' }, `⊘ rejected token ${rejected.token} of ${rejected.client}`));
  }
  return make('div', { className: 'lock' },
    make('div', {}, make('strong', {}, `Lock ${lock}`),
      ...(leases.length > 0 ? leases : [make('div', { className: 'dim' }, idle)])),
    make('span', { className: 'dim', ariaHidden: 'true' }, '→'), resource);
}

function showLocks() {
  const moment = momentAt(game.now);
  const locks = moment && game.about.workload === 'locks' ? range(LOCKS).map((lock) => lockState(moment, lock)) : [];
  byId('locks-card').hidden = locks.length === 0;
  render(byId('locks'), locks, () => locks.map(lockRow));
}

// What the judges say, whether the task is done, and what was done.

const verdictBox = document.getElementById('verdict');
const goalBox = document.getElementById('goal');
const hashBox = document.getElementById('hash');
const stepsBox = document.getElementById('steps');
const problemBox = document.getElementById('problem');

const complain = (text) => {
  problemBox.hidden = !text;
  problemBox.textContent = text;
};

const findingTitle = (finding) => `${finding.permitted ? '✓' : '✕'} ${finding.title}`;

const findingCard = (finding) => {
  const sides = make('ul', { className: 'sides' }, ...finding.sides.map((side) => make('li', { textContent: side })));
  const show = make('button', { type: 'button', className: 'link', textContent: findingTitle(finding), title: `Go to ${millis(finding.at)}` });
  show.addEventListener('click', () => goTo(finding.at));
  return make('article', { className: finding.permitted ? 'finding permitted' : 'finding' },
    make('h3', {}, show),
    make('p', { textContent: finding.reason }),
    make('details', { open: finding.guarantee === (game.about.breaks ?? findings[0]?.guarantee) },
      make('summary', { textContent: 'Evidence' }), make('p', { textContent: finding.sentence }), sides));
};

let shownVerdict = '';

const showVerdict = () => {
  const known = allFindings().filter((finding) => finding.at <= game.now);
  const isOver = game.repaired !== null && isLatest();
  const key = `${game.turn} ${known.map((finding) => finding.guarantee)} ${isOver}`;
  if (key === shownVerdict) return;
  shownVerdict = key;
  const broken = known.filter((finding) => !finding.permitted);
  verdictBox.dataset.broken = broken.map((finding) => finding.guarantee).join(',');
  verdictBox.replaceChildren(...known.map(findingCard));
  if (broken.length > 0) return;
  const told = isOver ? 'All faults are repaired, and every guarantee held.' : 'Every guarantee holds so far.';
  verdictBox.prepend(make('p', { className: 'held', textContent: `✓ ${told}` }));
};

const alarm = document.getElementById('alarm');
/** The time for which permitted behaviour is announced. A violation stays. */
const PERMIT_SHOWN = 100 * MS;

/** Names the most relevant finding above the nodes. */
const showAlarm = () => {
  const known = allFindings().filter((one) => one.at <= game.now && (!one.permitted || game.now < one.at + PERMIT_SHOWN));
  const finding = known.find((one) => one.guarantee === game.about.breaks) ?? known[0];
  alarm.hidden = !finding;
  alarm.className = finding?.permitted ? 'permitted' : '';
  alarm.textContent = finding ? findingTitle(finding) : '';
};

const goalWords = ({ breaks, reaches }) => {
  if (breaks) return `break this guarantee: ${breaks}`;
  return reaches ? `reach this state: ${reaches}` : '';
};

/** Guarantees that the judges ask about only when all is repaired. */
const AFTER_REPAIR = ['durability', 'convergence', 'leader agreement', 'highest leads', 'deadlock freedom'];

const isGoalMet = () => {
  const { breaks } = game.about;
  return breaks ? allFindings().some((it) => it.guarantee === breaks && it.at <= game.now) : momentAt(game.now)?.met === true;
};

const showGoal = () => {
  const goal = goalWords(game.about);
  goalBox.hidden = !goal || lesson !== null;
  if (!goal) return;
  const { breaks } = game.about;
  const isMet = isGoalMet();
  const more = AFTER_REPAIR.includes(breaks) ? ' This guarantee is checked after you press “Repair all and judge”.' : '';
  const words = isMet ? `✓ Done: ${goal}` : `Goal: ${goal}.${more}`;
  if (goalBox.textContent === words) return;
  goalBox.textContent = words;
  goalBox.dataset.met = isMet ? 'yes' : 'no';
};

/** The hash of all that has happened, as `cargo xtask conformance` prints it. */
const showHash = () => {
  const moment = momentAt(game.now);
  const isExact = moment?.at === game.now;
  hashBox.textContent = isExact ? `event-log hash ${moment.hash}` : 'event-log hash: shown while paused';
  hashBox.dataset.hash = isExact ? moment.hash : '';
};

const onSteps = () => {
  document.getElementById('task').textContent = lesson?.title ?? game.about.task ?? hint();
  stepsBox.replaceChildren(...game.steps.map((step, index) => {
    const when = make('button', { type: 'button', className: 'link when', textContent: `#${index + 1} at ${millis(step.at).replace(/\..* /, ' ')}` });
    when.title = 'Go back to this moment';
    when.addEventListener('click', () => goTo(step.at));
    return make('li', {}, when, ` ${stepWords(step)}`);
  }));
  if (game.steps.length === 0) stepsBox.append(make('li', { className: 'dim', textContent: 'No actions yet.' }));
  stepsBox.scrollTop = stepsBox.scrollHeight;
};


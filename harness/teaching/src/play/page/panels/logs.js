// The replicated logs, as a table with one column per index.
/* exported showLogs */

const LOG_COLUMNS = 12;
const TERM_COLOURS = ['read', 'accent', 'warn', 'held', 'other'];

/**
 * Selects the indexes that are nearest to the end of some log, so that a lagging node stays visible.
 * @param {LogView[]} logs
 * @returns {number[]}
 */
function visibleIndexes(logs) {
  const nearEnds = range(LOG_COLUMNS).flatMap((back) => logs.map((log) => log.last - back));
  const candidates = [...nearEnds, ...range(LOG_COLUMNS + 1)].filter((index) => index > 0);
  return [...new Set(candidates)].slice(0, LOG_COLUMNS).sort((a, b) => a - b);
}

/**
 * @param {LogView | null} log
 * @param {number} index
 * @returns {HTMLElement}
 */
function logCell(log, index) {
  if (!log || index > log.last) return make('td');
  if (index <= log.compacted) return make('td', { className: 'omitted', title: 'in a snapshot' }, 'S');
  const term = log.terms.at(index - log.last - 1);
  if (term === undefined) return make('td', { className: 'omitted', title: 'an older entry' }, '…');
  const state = index <= log.commit ? 'committed' : 'uncommitted';
  const cell = make('td', { className: state, title: `entry ${index}, term ${term}, ${state}` }, String(term));
  cell.style.setProperty('--term', `var(--${TERM_COLOURS[term % TERM_COLOURS.length]})`);
  return cell;
}

function showLogs() {
  const logs = momentAt(game.now)?.views.map((view) => view.log) ?? [];
  const roles = logs.map((_, place) => roleOf(place));
  byId('logs-card').hidden = !logs.some(Boolean);
  render(byId('logs'), [logs, roles], () => {
    const indexes = visibleIndexes(logs.filter((log) => log !== null));
    const headings = indexes.map((index, column) => {
      const followsGap = column > 0 && indexes[column - 1] < index - 1;
      return make('th', { scope: 'col', className: followsGap ? 'gap' : '' }, String(index));
    });
    const rows = logs.map((log, place) => {
      const [mark, role] = roles[place];
      return make('tr', { className: role === 'down' ? 'down' : '' },
        make('th', { scope: 'row' }, `n${place + 1} ${mark}`), ...indexes.map((index) => logCell(log, index)));
    });
    return [make('tr', {}, make('th', { scope: 'col' }, 'index'), ...headings), ...rows];
  });
}

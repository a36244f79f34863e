// The data and functions that the panels use from the page's other scripts. Times are in nanoseconds since boot.

/** The fields of a step in a scenario file, except for its time. */
interface Action { do: string; [field: string]: unknown }
interface Step extends Action { at: number }

interface Point { x: number; y: number }
interface LogView { compacted: number; commit: number; last: number; terms: number[] }
interface NodeView { log: LogView | null; election: number | null; lease: number | null }
interface Hold { lock: number; owner: number; token: number; granted: number; lease_until: number }
interface HeldMessage { number: number; from: number; to: number; text: string }

/** The state of the nodes and clients at the end of one reply. */
interface Moment {
  at: number;
  asks: { process: number; node: number; label: string }[];
  holds: Hold[];
  kept: { text: string; note: string }[][];
  views: NodeView[];
  paused: boolean[];
  held: HeldMessage[] | null;
}

interface Narration {
  question: string;
  choices: string[];
  answer: number;
  reason: string;
  guide: string;
  exact: boolean;
  stages: { act: string; watch: string }[];
  scenes: { ms: number; text: string }[];
}
interface Lesson { name: string; title: string; narration: Narration }

type Workload = 'elections' | 'registers' | 'locks';
interface Scenario { workload: Workload; clients: number; steps: Step[]; span: number; repairs: boolean }

declare const MS: number;
declare const SPEEDS: number[];
declare const LOCKS: number;
declare const PROCESS_STEP: number;
declare const chosen: number;
declare const lesson: Lesson | null;
declare const menu: { lessons: Lesson[] };
declare const strings: string[];
declare const operations: Record<'process' | 'text' | 'invoked' | 'returned', number[]>;
declare const messages: Record<'from' | 'to' | 'text' | 'sent' | 'first', number[]>;
declare const field: { places: Point[] };
declare const payload: { accesses: Record<'at' | 'lock' | 'owner' | 'token' | 'accepted', number[]> };
declare const game: {
  about: Scenario;
  steps: Step[];
  now: number;
  seen: { at: number };
  wanted: number;
  speed: number;
  repaired: number | null;
  plays: boolean;
  wantsEvent: boolean;
  wantsIdle: boolean;
};

declare function make<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag, properties?: object, ...children: (Node | string)[]): HTMLElementTagNameMap[Tag];
declare function range(count: number): number[];
declare function momentAt(at: number): Moment | undefined;
declare function roleOf(place: number): [mark: string, role: string];
declare function move(...actions: Action[]): void;
declare function goTo(at: number): void;
declare function turnHere(): void;
declare function pump(): Promise<void>;
declare function isGoalMet(): boolean;
declare function isLatest(): boolean;
declare function noteSolved(): void;
declare function openLesson(lesson: Lesson, withSteps: boolean): Promise<void>;
declare function openNew(): Promise<void>;

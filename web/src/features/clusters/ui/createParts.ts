import type { CreateSearch } from '~/search';
import type { Choice } from '../create';

/** The properties that every step of the wizard gets. `change` replaces the entry of the browser's history unless `replace` is false. */
export interface Part {
  choice: Choice;
  change: (part: CreateSearch, replace?: boolean) => void;
}

import { useEffect } from 'react';
import { useNavigate, useRouter, useSearch } from '@tanstack/react-router';
import { useUrlState } from '~/shared/lib/urlState';
import { clean, create, type CreateSearch } from '~/search';
import type { Part } from './createParts';

/** The choices of the create wizard. They are kept in the URL, so that a reload and a link keep them. */
export function useCreateSearch(): [CreateSearch, Part['change']] {
  const [search, setSearch] = useUrlState(useSearch({ from: '/shell/p/$project/clusters/new' }));
  const navigate = useNavigate({ from: '/p/$project/clusters/new' });
  const { history } = useRouter();
  const change = (part: CreateSearch, replace = true) => {
    const next = clean({ ...search, ...part });
    setSearch(next);
    void navigate({ search: next, replace, resetScroll: !replace });
  };
  // The history entry of an earlier step lacks the later choices, so the browser's Back button changes only the step.
  useEffect(() => {
    const { pathname } = history.location;
    return history.subscribe(({ action, location }) => {
      if (action.type === 'PUSH' || action.type === 'REPLACE' || location.pathname !== pathname)
        return;
      const { step } = create({ step: Number(new URLSearchParams(location.search).get('step')) });
      change({ step });
    });
  });
  return [search, change];
}

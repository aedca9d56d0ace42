import { useNavigate, useSearch } from '@tanstack/react-router';

/** Whether a dialog that a page is come to for is open. It stands in the address, so that other pages lead to it. */
export function useOpened(
  parameter: 'open' | 'kit' | 'heartbeat' = 'open',
): [boolean, (open: boolean) => void] {
  const search = useSearch({ strict: false }) as { open?: true; kit?: true; heartbeat?: true };
  const navigate = useNavigate();
  return [
    search[parameter] === true,
    (next) =>
      void navigate({
        to: '.',
        search: (before: object) => ({ ...before, [parameter]: next || undefined }),
        replace: true,
      } as never),
  ];
}

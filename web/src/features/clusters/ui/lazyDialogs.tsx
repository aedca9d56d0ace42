import { lazy, Suspense, type ComponentProps } from 'react';

const Dialogs = lazy(async () => ({ default: (await import('./dialogs')).ClusterDialogs }));

/** The dialogs are no part of the first script: they come with the first one that is opened. */
export function ClusterDialogs(props: ComponentProps<typeof Dialogs>) {
  return (
    <Suspense>
      <Dialogs {...props} />
    </Suspense>
  );
}

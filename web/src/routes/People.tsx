import { PeoplePage } from '~/features/members/ui/PeoplePage';

export function People() {
  return <PeoplePage />;
}
